"""Looks for the connections of a run where they cannot be intercepted."""

import contextlib
import os
import threading
from collections.abc import Iterator
from typing import Final

from meshwit.attempts.claims import ClaimKind, ConnectionClaim
from meshwit.named_paths.shell_syntax import ShellScanner
from meshwit.programs.connections.run_claims import RunClaims
from meshwit.system.connections import is_network_tool, list_family, list_servers

POLL_S_MIN, POLL_S_MAX = 0.05, 0.5
"""A look takes several milliseconds, so a long run is examined less often."""
_SLOWING: Final = 1.2


def names_network_tool(command: bytes) -> bool:
    """Whether a command has a word for one of the table's network tools, also within a quoted command."""
    words = ShellScanner().feed(os.fsdecode(command)).words()
    return any(is_network_tool(part) for word in words for part in word.text.split())


@contextlib.contextmanager
def watching_sockets(claims: RunClaims) -> Iterator[None]:
    """Surrounds a run, which counts as connected once a descendant of this process has a connection."""
    has_ended = threading.Event()

    def watch() -> None:
        pause_s = POLL_S_MIN
        while not (claims.has_connected or has_ended.wait(pause_s)):
            if list_servers(list_family(os.getpid())[1:]):
                claims.connect(ConnectionClaim(ClaimKind.CONNECTED))
            pause_s = min(_SLOWING * pause_s, POLL_S_MAX)

    (thread := threading.Thread(target=watch, name="meshwit sockets")).start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
