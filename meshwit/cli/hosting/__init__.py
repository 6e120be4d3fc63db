"""Runs a peer from the command line: in the foreground, in the background, or inside another command."""
