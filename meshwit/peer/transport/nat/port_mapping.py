"""Lease a TCP port on the router by UPnP, if the owner asks for it. Adapter for `async-upnp-client`."""

import asyncio
import importlib
import socket
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from ipaddress import IPv4Address
from types import SimpleNamespace
from typing import Any, Final
from urllib.parse import urlsplit

from meshwit.peer.transport.addresses import PORT_MAX, Address, is_private

LIBRARY: Final = "async_upnp_client"
LEASE_S: Final = 1200
"""How long the port stays open after a crash."""
RENEW_S: Final = 60.0
"""Renewal also finds a new address, a restarted router or another network."""
SEARCH_S: Final = 2
_REQUESTS_S: Final = 5.0
_RELEASE_S: Final = 1.5
_PORTS_TRIED: Final = 8
_CONFLICT: Final = 718
_ANY_HOST: Final = SimpleNamespace(exploded="")
"""The wildcard of UPnP is an empty string, which the library's address parameter cannot express."""
_GATEWAY: Final = "urn:schemas-upnp-org:device:InternetGatewayDevice:1"


class PortMappingError(Exception):
    """The router did not open a port."""


class PortMapping:
    """One port's lease.

    Args:
        changed: called after each attempt with the public address, or None.

    Attributes:
        error: why the last attempt failed; empty if it did not.
        attempted: set after the first attempt.
    """

    def __init__(self, port: int, changed: Callable[[Address | None], None]) -> None:
        self.error = ""
        self.attempted = asyncio.Event()
        self._port = port
        self._changed = changed
        self._lease: tuple[Any, int] | None = None

    async def run(self) -> None:
        """Keep the port open until cancelled, then close it."""
        try:
            while True:
                address, self.error = None, ""
                try:
                    address = await self._map()
                except PortMappingError as error:
                    self.error = str(error)
                except Exception as error:  # the library passes on whatever a router's answer causes in its parsers
                    self.error = f"the request to the router failed: {ascii(str(error) or type(error).__name__)[:200]}"
                self._changed(address)
                self.attempted.set()
                await asyncio.sleep(RENEW_S)
        finally:
            await self._release()

    async def _map(self) -> Address:
        search, factory, http, igd = await asyncio.to_thread(_import_library)
        host, location = await _find_router(search)
        async with asyncio.timeout(_REQUESTS_S):
            devices = factory.UpnpFactory(http.AiohttpRequester(), non_strict=True)
            router = igd.IgdDevice(await devices.async_create_device(location), None)
            outside = IPv4Address(await router.async_get_external_ip_address() or 0)
            if outside.is_unspecified or is_private(str(outside)):
                raise PortMappingError("the router has no public address: it is offline, or behind another NAT")
            ports = range(self._port, min(self._port + _PORTS_TRIED, PORT_MAX + 1))
            for port in [*(self._lease[1:] if self._lease else ()), *ports]:
                try:
                    await router.async_add_port_mapping(
                        remote_host=_ANY_HOST,
                        external_port=port,
                        protocol="TCP",
                        internal_port=self._port,
                        internal_client=_source_for(host),
                        enabled=True,
                        description="meshwit",
                        lease_duration=timedelta(seconds=LEASE_S),
                    )
                except Exception as error:
                    if getattr(error, "error_code", 0) != _CONFLICT:
                        raise
                else:
                    self._lease = router, port
                    return str(outside), port
        raise PortMappingError(f"the router's ports {ports[0]} to {ports[-1]} are taken")

    async def _release(self) -> None:
        if self._lease is not None:
            router, port = self._lease
            with suppress(Exception):  # the lease then expires
                async with asyncio.timeout(_RELEASE_S):
                    await router.async_delete_port_mapping(_ANY_HOST, port, "TCP")


def _import_library() -> list[Any]:
    names = ("search", "client_factory", "aiohttp", "profiles.igd")
    return [importlib.import_module(f"{LIBRARY}.{name}") for name in names]


async def _find_router(search: Any) -> tuple[str, str]:
    """The host and description URL of the first router that answers with a URL on its own private address."""
    found: asyncio.Future[tuple[str, str]] = asyncio.get_running_loop().create_future()

    def answered(headers: Any) -> None:
        host, location = headers.get("_host", ""), headers.get("location", "")
        is_gateway = headers.get("st", "").startswith(_GATEWAY[:-1])
        with suppress(ValueError):
            if is_gateway and is_private(host) and urlsplit(location).hostname == host and not found.done():
                found.set_result((host, location))

    listener = search.SsdpSearchListener(callback=answered, timeout=1, search_target=_GATEWAY)
    try:
        await listener.async_start()
        for _ in range(SEARCH_S):
            listener.async_search()
            if (await asyncio.wait([found], timeout=1))[0]:
                return found.result()
    finally:
        listener.async_stop()
    raise PortMappingError("no router answers UPnP requests")


def _source_for(router: str) -> IPv4Address:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.connect((router, 1))  # selects a route, and sends nothing
        return IPv4Address(sock.getsockname()[0])
