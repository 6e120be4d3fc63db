"""Looks for the connections of a run where they cannot be intercepted."""

import contextlib
import os
import threading
import time
from collections.abc import Iterator

from meshwit.attempts.claims import ClaimKind, ConnectionClaim
from meshwit.programs.connections.run_claims import RunClaims
from meshwit.system.connections import choose_pause, list_family, list_servers


@contextlib.contextmanager
def watching_sockets(claims: RunClaims) -> Iterator[None]:
    """Surrounds a run, which counts as connected once a descendant of this process has a connection."""
    has_ended, began = threading.Event(), time.monotonic()

    def watch() -> None:
        while not (claims.has_connected or has_ended.wait(choose_pause(time.monotonic() - began))):
            if list_servers(list_family(os.getpid())[1:]):
                claims.connect(ConnectionClaim(ClaimKind.CONNECTED))

    (thread := threading.Thread(target=watch, name="meshwit sockets")).start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
