"""Connects by TCP to whichever of several addresses answers first ("happy eyeballs", after RFC 8305). Adapter.

The addresses are tried one after the other: the next as soon as one fails, or has not answered for a moment. So an
address that leads nowhere delays little. A peer counts as refusing only if all addresses refuse, or the one where it
was last linked does: another address may belong to another host (`172.17.0.1` exists on many).

asyncio and anyio race only the addresses of one host name and port. `aiohappyeyeballs` takes a list, but reports
failures only after all attempts have ended. Here a refusal at the last address shortens the other attempts, which is
how a killed peer is detected at once.
"""

import asyncio
import contextlib
import ipaddress
import os
import socket
from collections.abc import Iterable, Sequence
from typing import Final, cast

from meshwit.peer.transport.addresses import ADDRESSES_MAX, Address, format_address
from meshwit.peer.transport.link_errors import ErrorKind, LinkError
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.transport.sockets import SocketAddress, limit_segments, prepare_for_links, socket_address

_RESOLVED_MAX: Final = 4
_SIGNIFICANT: Final[tuple[ErrorKind, ...]] = (
    "expelled",
    "other_protocol",
    "wrong_mesh",
    "identity",
    "protocol",
    "timeout",
    "unreachable",
    "refused",
)
_SEMAPHORE_TIMEOUT: Final = 121
"""Error code of Windows for a host that does not answer."""


async def open_tcp(
    addresses: Sequence[Address], settings: LinkSettings, likely: Address | None = None
) -> tuple[socket.socket, Address]:
    """Connects; returns the socket and the address that it reached. Raises LinkError.

    Args:
        addresses: in the order in which to try them.
        settings: the time limits.
        likely: where the peer was last; if it refuses there, the other attempts have only `refused_grace_s` left.
    """
    loop = asyncio.get_running_loop()
    queue = list(dict.fromkeys(addresses))[:ADDRESSES_MAX]
    attempts: dict[asyncio.Task[socket.socket | LinkError], Address] = {}
    failures: list[LinkError] = []
    deadline: float | None = None
    winner: tuple[socket.socket, Address] | None = None
    try:
        while (queue or attempts) and winner is None:
            for address in queue[: 1 if deadline is None else None]:
                queue.remove(address)
                attempts[asyncio.create_task(_attempt(address))] = address
            wait_s = settings.attempt_delay_s if queue else None if deadline is None else deadline - loop.time()
            if wait_s is not None and wait_s <= 0:
                break
            done, _ = await asyncio.wait(attempts, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                address, result = attempts[attempt], attempt.result()
                if isinstance(result, LinkError):
                    del attempts[attempt]
                    failures.append(result)
                    if result.kind == "refused" and address == likely:
                        failures = [result]
                        deadline = loop.time() + settings.refused_grace_s
                elif winner is None:
                    del attempts[attempt]
                    winner = result, address
    finally:
        for attempt in attempts:  # not awaited, since a cancellation here would leave the winner open
            attempt.cancel()
            attempt.add_done_callback(_close_unused)
    if winner is not None:
        return winner
    if deadline is not None:
        raise next(each for each in failures if each.kind == "refused")
    raise pick_failure(failures)


def pick_failure(failures: Iterable[LinkError]) -> LinkError:
    """Pick the failure to report: prefer one that reached a peer, and use `refused` only if all refused."""
    ranked = sorted(failures, key=lambda failure: _SIGNIFICANT.index(failure.kind))
    return ranked[0] if ranked else LinkError("unreachable", "no address of the peer is known")


def _close_unused(attempt: asyncio.Task[socket.socket | LinkError]) -> None:
    if not (attempt.cancelled() or attempt.exception()) and isinstance(result := attempt.result(), socket.socket):
        result.close()


async def _attempt(address: Address) -> socket.socket | LinkError:
    try:
        targets = await _resolve(address)
    except (OSError, UnicodeError) as error:
        return LinkError("unreachable", f"{format_address(address)} has no address: {error}")
    failures = []
    for family, target in targets[:_RESOLVED_MAX]:
        try:
            return await _connect(family, target)
        except OSError as error:
            failures.append(_to_link_error(error, address))
    return pick_failure(failures)


async def _resolve(address: Address) -> list[tuple[int, SocketAddress]]:
    host, port = address
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host)
        return [socket_address(address)]
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return [
        (family, cast(SocketAddress, target))
        for family, _, _, _, target in found
        if family in (socket.AF_INET, socket.AF_INET6)
    ]


async def _connect(family: int, target: SocketAddress) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        prepare_for_links(sock)
        limit_segments(sock, target[0])
        await asyncio.get_running_loop().sock_connect(sock, target)
    except BaseException:
        sock.close()
        raise
    return sock


def _to_link_error(error: OSError, address: Address) -> LinkError:
    where = format_address(address)
    if isinstance(error, ConnectionRefusedError):
        return LinkError("refused", f"nothing is listening at {where}")
    if isinstance(error, TimeoutError) or getattr(error, "winerror", 0) == _SEMAPHORE_TIMEOUT:
        return LinkError("timeout", f"{where} does not answer")
    why = error.strerror or (os.strerror(error.errno) if error.errno else str(error))
    return LinkError("unreachable", f"there is no route to {where}: {why}")
