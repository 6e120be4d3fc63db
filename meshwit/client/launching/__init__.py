"""Runs a command on the mesh in place of a local process, with its streams, signals and exit status."""
