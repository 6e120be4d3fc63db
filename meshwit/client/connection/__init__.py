"""Clients of a local peer's control API."""
