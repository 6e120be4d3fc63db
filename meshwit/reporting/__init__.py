"""Collects a job's events into what its user reads: incidents, warnings, changed files and its closing line."""
