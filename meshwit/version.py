"""The version of meshwit, which the build reads from here, and the number that peers compare."""

__version__ = "0.1.5"

PROTOCOL = 4
"""Peers work together, and a command talks to its peer, only if they have the same number.

Raise it with each change that the code before it would misread: of a message, of a route of the control API, of a
pickle that is sent, or of what a built-in activity returns.
"""
