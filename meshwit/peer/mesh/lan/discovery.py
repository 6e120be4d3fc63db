"""Finds peers on the local network by mDNS, and announces this one there.

A peer that is found is a hint where to dial, never a sign of life: a killed peer stays listed for 19 minutes. Only real
interfaces are used (`meshwit.peer.mesh.lan.interfaces`), and each announces its own addresses. Interfaces that appear
later, or come back after sleep, are used from then on. Without multicast the peer still works, and `fault` holds the
reason.
"""

import asyncio
import contextlib
import os
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.peer.mesh.lan.interfaces import Interface, InterfaceKind, current_interfaces, ip_address
from meshwit.peer.mesh.lan.mdns_responder import INTERFACES_MAX, Family, Responder, check_group_join
from meshwit.peer.mesh.lan.network_changes import NetworkChanges
from meshwit.peer.mesh.lan.sightings import Sighting, Sightings
from meshwit.peer.timers.ticks import next_tick

MULTICAST_VARIABLE: Final = "MESHWIT_MULTICAST"
"""`off` turns mDNS off. Peers are then found only by `--peer`, invites and the address book."""
START_LIMIT_S: Final = 1.5
LOOK_EVERY_S: Final = 3.0
TRY_AGAIN_S: Final = 30.0
"""Pause after mDNS failed to start, if nothing else has changed."""
ASK_AFTER_S: Final = (0.2, 0.3)
ASK_AGAIN_S: Final = 15.0
"""Query interval until a peer is seen: responses may have been lost."""
SLEPT_S: Final = 20.0
"""A check delayed by this much means that the device slept."""

FAMILIES: Final[tuple[Family, Family]] = (4, 6)
type Survey = Callable[[], Sequence[Interface]]


class Discovery:
    """Finds and announces peers, from `start` to `close`.

    Args:
        on_found: called when a peer is seen, also at new addresses. Runs in the event loop; must not raise.
        on_lost: called when a peer withdraws its announcement.

    Attributes:
        instance: the name under which this peer is announced.
        fault: the reason why multicast does not work, or not on every interface; empty if it works.
        interfaces: those in use.
    """

    def __init__(self, on_found: Callable[[Sighting], None], on_lost: Callable[[Sighting], None] | None = None) -> None:
        self.instance = secrets.token_hex(16)
        self.fault = ""
        self.interfaces: tuple[Interface, ...] = ()
        self._on_found = on_found
        self._on_lost = on_lost
        self._survey: Survey = current_interfaces
        self._sightings = Sightings()
        self._sightings.ignore(self.instance)
        self._responders: list[Responder] = []
        self._announced: tuple[str, int] | None = None
        self._failed = False
        self._changing = asyncio.Lock()
        self._opened = asyncio.Event()
        self._watching: asyncio.Task[None] | None = None
        self._asking: asyncio.Task[None] | None = None

    @property
    def sightings(self) -> list[Sighting]:
        """Peers seen now."""
        return list(self._sightings)

    @property
    def deaf(self) -> bool:
        """True if no interface can receive mDNS now."""
        return not self._responders

    async def start(self, survey: Survey = current_interfaces) -> None:
        """Starts; returns when the first question is sent, after 1.5 s at the latest.

        Args:
            survey: returns the interfaces of the device, every few seconds; skipped ones are not used.
        """
        self._survey = survey
        self._watching = asyncio.create_task(self._watch())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(START_LIMIT_S):
                await self._opened.wait()

    async def announce(self, mesh_hash: str, port: int) -> None:
        """Announces a peer of that mesh at that port, in place of the previous announcement."""
        async with self._changing:
            self._announced = (mesh_hash, port)
            await self._announce_again()

    async def unannounce(self) -> None:
        """Withdraws the announcement."""
        async with self._changing:
            self._announced = None
            await asyncio.gather(*(each.withdraw() for each in self._responders))

    async def close(self) -> None:
        """Withdraws the announcement and closes all sockets."""
        if self._watching is not None:
            self._watching.cancel()
            await asyncio.gather(self._watching, return_exceptions=True)
            self._watching = None
        async with self._changing:
            await self._release()

    async def _watch(self) -> None:
        """Checks the interfaces every few seconds, and starts again when they have changed."""
        with contextlib.closing(NetworkChanges()) as changes:
            await self._follow_interfaces(changes)

    async def _follow_interfaces(self, changes: NetworkChanges) -> None:
        current: _View | None = None
        opened_at = asked_at = -TRY_AGAIN_S
        looked_at = time.time()
        while True:
            is_outdated = changes.poll() or self._survey is not current_interfaces
            view = (
                await asyncio.to_thread(_read_interfaces, self._survey) if current is None or is_outdated else current
            )
            now, before, looked_at = time.monotonic(), looked_at, time.time()
            slept = looked_at - before > LOOK_EVERY_S + SLEPT_S
            failed = self._failed and now - opened_at >= TRY_AGAIN_S
            if view != current or slept or failed:
                current, opened_at, asked_at = view, now, now
                async with self._changing:
                    await self._begin(view)
            elif not len(self._sightings) and now - asked_at >= ASK_AGAIN_S:
                asked_at = now
                for responder in self._responders:
                    responder.ask()
            self._opened.set()
            await next_tick(LOOK_EVERY_S)

    async def _begin(self, view: _View) -> None:
        await self._release()
        self.interfaces = view.used
        self._failed = False
        faults = {family: list(view.refused[family]) for family in FAMILIES}
        for family in FAMILIES:
            sources = list(view.sources[family].items())
            for start in range(0, len(sources), INTERFACES_MAX):
                faults[family] += await self._open(family, dict(sources[start : start + INTERFACES_MAX]))
        # IPv6 alone may be missing or broken: peers are found without it.
        heard = {each.family for each in self._responders}
        reasons = faults[4] or ([] if 4 in heard else faults[6])
        if view.silent:
            reasons = [f"{MULTICAST_VARIABLE} is off"]
        elif all(each.kind is InterfaceKind.LOOPBACK for each in view.used):
            reasons = ["no interface of this device leads to others"]
        self.fault = "; ".join(reasons)
        self._asking = asyncio.create_task(self._repeat_query())
        await self._announce_again()

    async def _repeat_query(self) -> None:
        """Retry twice if there is no response: a query or its response may have been lost."""
        for pause_s in ASK_AFTER_S:
            await asyncio.sleep(pause_s)
            if not len(self._sightings):
                for responder in self._responders:
                    responder.ask(direct=True)

    async def _open(self, family: Family, sources: Mapping[str, Interface]) -> list[str]:
        via = str(len(self._responders))
        responder = Responder(
            family, lambda each: self._on_sighting(each, via), lambda each: self._on_removal(each, via)
        )
        # Added before it opens: a caller that cancels this finds it in the list.
        self._responders.append(responder)
        try:
            await responder.open(sources)
        except OSError as error:
            await responder.close()
            self._responders.remove(responder)
            self._failed = True
            return [f"no mDNS over IPv{family} on {', '.join(sources)}: {error.strerror or error}"]
        return []

    async def _announce_again(self) -> None:
        if self._announced is None or not self._responders:
            return
        server = secrets.token_hex(16)
        await asyncio.gather(*(each.announce(self.instance, server, *self._announced) for each in self._responders))

    async def _release(self) -> None:
        if self._asking is not None:
            self._asking.cancel()
            await asyncio.gather(self._asking, return_exceptions=True)
            self._asking = None
        await asyncio.gather(*(each.close() for each in self._responders))
        self._responders.clear()
        self._sightings.clear()

    def _on_sighting(self, sighting: Sighting, via: str) -> None:
        news = self._sightings.add(sighting, via, time.monotonic())
        if news is not None:
            self._on_found(news)

    def _on_removal(self, instance: str, via: str) -> None:
        lost = self._sightings.remove(instance, via)
        if lost is not None and self._on_lost is not None:
            self._on_lost(lost)


async def browse(
    seconds: float, enough: Callable[[Sighting], bool] | None = None, survey: Survey = current_interfaces
) -> list[Sighting]:
    """Peers seen within `seconds`.

    Args:
        enough: ends the search early if it returns True for a sighting.
    """
    done = asyncio.Event()

    def found(sighting: Sighting) -> None:
        if enough is not None and enough(sighting):
            done.set()

    discovery = Discovery(found)
    try:
        await discovery.start(survey)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await done.wait()
        return discovery.sightings
    finally:
        await discovery.close()


class _View(msgspec.Struct, frozen=True):
    """The interfaces in use, those that can send mDNS by their source address, and the reasons why others cannot."""

    used: tuple[Interface, ...]
    sources: dict[Family, dict[str, Interface]]
    refused: dict[Family, list[str]]
    silent: bool = False


def _read_interfaces(survey: Survey) -> _View:
    """Reads the interfaces. One that refuses multicast would make zeroconf fail on all, so each is tried before."""
    used = tuple(each for each in survey() if not each.skipped)
    silent = os.environ.get(MULTICAST_VARIABLE, "").strip().lower() == "off"
    view = _View(used, {family: {} for family in FAMILIES}, {family: [] for family in FAMILIES}, silent)
    for family in () if silent else FAMILIES:
        for interface in used:
            if not (host := _source_address(interface, family)):
                continue
            if fault := check_group_join(family, host):
                view.refused[family].append(fault)
            else:
                view.sources[family][host] = interface
    return view


def _source_address(interface: Interface, family: Family) -> str:
    """The address of an interface from which mDNS is sent: a link-local one for IPv6, as RFC 6762 requires."""
    hosts = [host for host in interface.hosts if ip_address(host).version == family]
    if family == 6:
        # The loopback of IPv6 carries no multicast.
        hosts = [host for host in hosts if not ip_address(host).is_loopback]
        hosts.sort(key=lambda host: not ip_address(host).is_link_local)
    return hosts[0] if hosts else ""
