"""Reads and writes the user's files: encodings, atomic writes, and records of what was written."""
