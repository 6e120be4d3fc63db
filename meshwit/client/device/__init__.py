"""Manage this device: start and stop its peer, and install packages and services."""
