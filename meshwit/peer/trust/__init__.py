"""Mesh membership: keys, certificates, expulsions, join methods, and their storage."""
