"""Capture the caller's modules and settings, so that worker processes can reproduce them."""
