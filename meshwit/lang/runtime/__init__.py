"""Runs a checked program: the interpreter at the leader, and single tasks in worker processes."""
