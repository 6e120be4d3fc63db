"""Suggested corrections for errors, and warnings about valid scripts. Nothing here changes a result."""
