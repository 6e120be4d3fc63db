"""Run external programs on any device, in a copy of the caller's folder."""
