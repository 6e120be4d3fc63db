"""The version of meshwit, which the build reads from here, and the number that peers compare in its place."""

__version__ = "0.1.5"

PROTOCOL = 2
"""Peers work together, and a command talks to its peer, only if they have the same number.

Raise it with each change that the code before it would misread: of a message, of a route of the control API, of a
pickle that is sent, or of what a built-in activity returns.
"""

JOB_PROTOCOL = "0.1.4"
"""Stands for meshwit and its built-in controllers wherever peers, worker processes or stored jobs compare software.

Releases up to 0.1.2 put their version there, and share work only with 0.1.x. So the first two numbers must stay,
whatever `__version__` becomes. The last one rises with each release, so that a leader knows what a worker can do, and
a device measures its activities again. Links negotiate their messages separately, in `peer.transport.handshake`.
"""
