"""Keeps asyncio servers listening on Windows when a client resets its connection before it is accepted.

The proactor loop treats that as an error of the listening socket, and closes it. No public interface changes this.
"""

import asyncio
import socket
from typing import Any, Final

_CLIENT_ERRORS: Final = (59, 64, 10057)
"""`ERROR_UNEXP_NET_ERR`, `ERROR_NETNAME_DELETED` and `WSAENOTCONN`, which do not raise ConnectionError."""


def retry_aborted_accepts() -> None:
    """Change the running loop, if it is a proactor loop. Call it before starting a server."""
    if (proactor := getattr(asyncio.get_running_loop(), "_proactor", None)) is None:
        return

    async def accept(listener: socket.socket) -> Any:
        while True:
            try:
                return await type(proactor).accept(proactor, listener)
            except OSError as error:
                if not isinstance(error, ConnectionError) and getattr(error, "winerror", 0) not in _CLIENT_ERRORS:
                    raise
                await asyncio.sleep(0)

    proactor.accept = lambda listener: asyncio.create_task(accept(listener))
