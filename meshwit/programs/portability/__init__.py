"""Keeps the result of a command independent of the system that runs it, as far as meshwit can know."""
