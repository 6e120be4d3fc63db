"""The API between the CLI and the local peer."""
