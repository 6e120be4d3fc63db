"""Whole peers for tests, several in one process: real sockets on loopback, real keys, homes in a folder of the test.

Nothing is multicast: these peers and any others on the machine do not see each other.
"""

import asyncio
import contextlib
import gc
import os
import secrets
import socket
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from meshwit.bench.fingerprint import hardware
from meshwit.bench.score_cache import History, default_folder
from meshwit.bench.scores import Measured
from meshwit.peer.control.api import MeshEvent, PeerError
from meshwit.peer.control.peer_options import UpError, UpOptions
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.mesh_peer import MeshPeer
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.peer_info import PeerInfo
from meshwit.peer.transport.tls import make_certificate
from meshwit.peer.transport.tls_transport import TlsTransport
from meshwit.peer.trust.certificates import issue
from meshwit.peer.trust.membership import create_mesh
from meshwit.peer.trust.profile_store import Home

PATIENCE_S = 15.0
"""Limit for work that takes tenths of a second on a free machine. A higher one would hide that a peer needed one of its
periodic repairs. Waits count their rounds instead of reading the clock, so they last longer on a busy machine."""
POLL_S = 0.005
LIMIT_S = 180.0
"""Ends a test that hangs."""


def isolate_peers(monkeypatch, folder: Path) -> None:
    """Restricts peers to loopback, without multicast; scores are stored in advance, so that no benchmark runs."""
    monkeypatch.setenv("MESHWIT_INTERFACES", "127.0.0.1")
    monkeypatch.setenv("MESHWIT_MULTICAST", "off")
    monkeypatch.setenv("XDG_CACHE_HOME", str(folder / "cache"))
    monkeypatch.setenv("HOME", str(folder / "user"))
    for variable in ("MESHWIT_HOME", "MESHWIT_INVITE"):
        monkeypatch.delenv(variable, raising=False)
    cache = default_folder()
    cache.mkdir(parents=True, exist_ok=True)
    measured = Measured(
        single_per_s=350.0,
        all_per_s=700.0,
        memory_gb_s=20.0,
        disk_mb_s=1000.0,
        gpu_tflops=0.0,
        cores=2,
        measured_at=time.time(),
        took_s=1.0,
    )
    history: History = {hardware().fingerprint: [measured]}
    (cache / "scores.json").write_bytes(msgspec.json.encode(history))


def choose_port() -> int:
    """A free port that no other test will take while its peer restarts: neither a default nor an ephemeral one."""
    while True:
        port = 10_000 + secrets.randbelow(10_000)
        with contextlib.suppress(OSError), socket.socket() as tried:
            tried.bind(("", port))
            return port


class Owner:
    """The person in front of a device, who types the texts given by the test."""

    def __init__(self) -> None:
        self.typed: asyncio.Queue[str] = asyncio.Queue()
        self.said: list[str] = []
        self.shown: list[tuple[str, str]] = []
        self.wrong: list[str] = []
        self.meshes: list[str] = []
        self.asked = 0
        self.confirmed: list[tuple[str, str]] = []
        self.agrees = True
        self.name = ""
        self.hers = False
        """The answer to whose this device is."""
        self.whose: list[str] = []

    def found(self, mesh_names: list[str]) -> None:
        self.meshes += mesh_names

    def words(self, words: str, name: str) -> None:
        self.shown.append((words, name))

    async def code(self) -> str:
        self.asked += 1
        return await self.typed.get()

    async def confirm(self, words: str, name: str) -> bool:
        self.confirmed.append((words, name))
        return self.agrees

    async def person(self, default: str) -> str:
        return self.name

    async def mine(self, name: str) -> bool:
        self.whose.append(name)
        return self.hers

    def wrong_code(self, message: str) -> None:
        self.wrong.append(message)

    def say(self, text: str) -> None:
        self.said.append(text)


class Device:
    """A device with a home. `up` starts its peer, several times if necessary."""

    def __init__(self, lab: Lab, name: str, home: Path) -> None:
        self.lab = lab
        self.name = name
        self.home = home
        self.owner = Owner()
        self.events: list[MeshEvent] = []
        self._running: tuple[MeshPeer, asyncio.Task[None], asyncio.Event] | None = None
        self._watching: asyncio.Task[None] | None = None

    def start(self, *contacts: Device, **options) -> Device:
        """Starts its peer without waiting; the contacts are passed with `--peer`."""
        assert self._running is None
        if not self.home.exists():  # later starts reuse it
            options.setdefault("port", choose_port())
        peers = tuple(("127.0.0.1", each.port) for each in contacts)
        peer = MeshPeer(UpOptions(home=self.home, name=self.name, peers=peers, **options), self.owner)
        ready = asyncio.Event()
        task = asyncio.create_task(peer.run(lambda _: ready.set()))
        self._running = peer, task, ready
        return self

    async def up(self, *contacts: Device, **options) -> Device:
        """Starts its peer and waits until it is a member."""
        self.start(*contacts, **options)
        await self.until_up()
        return self

    async def until_up(self) -> None:
        """Waits until its peer is a member. Raises the error that ends it before."""
        assert self._running is not None
        _, task, ready = self._running
        waiting = asyncio.create_task(ready.wait())
        await asyncio.wait((task, waiting), return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        if task.done():
            self._running = None
            await task
            raise AssertionError(f"{self.name} ended before it was up; {self.owner.said}")
        self._watching = asyncio.create_task(self._watch())
        await asyncio.sleep(0)

    async def _watch(self) -> None:
        async for event in self.peer.subscribe():
            self.events.append(event)

    @property
    def peer(self) -> MeshPeer:
        assert self._running is not None, f"{self.name} does not run"
        return self._running[0]

    @property
    def port(self) -> int:
        return self.peer.parts.port

    @property
    def id(self) -> str:
        return self.peer.parts.me

    @property
    def runs(self) -> bool:
        return self._running is not None and not self._running[1].done()

    def states(self) -> dict[str, str]:
        """The states of other peers in its view, by name."""
        return {each.name: each.state for each in self.peer.peers() if not each.me}

    def alive(self) -> set[str]:
        """Names of the peers that it considers alive, itself included; empty while it changes its mesh."""
        with contextlib.suppress(PeerError):
            return {each.name for each in self.peer.peers() if each.state == "alive"}
        return set()

    def linked(self) -> set[str]:
        """The ids of the peers with a link to it."""
        return set(self.peer.parts.links.links)

    def messages_of(self, kind: str) -> list[str]:
        """The texts of events of one kind."""
        return [each.text for each in self.events if each.kind == kind]

    async def ended(self) -> UpError | None:
        """Waits until its peer has stopped by itself; returns the reason."""
        assert self._running is not None
        _, task, _ = self._running
        self._running = None
        try:
            await task
        except UpError as error:
            return error
        finally:
            await self._watched()
        return None

    async def down(self) -> None:
        """Stops it, as the command does."""
        await self.peer.down()
        assert await self.ended() is None

    async def cancel(self) -> None:
        """Stops it as Ctrl-C does."""
        if self._running is not None:
            peer, task, _ = self._running
            self._running = None
            if peer._stop.is_set():  # an interrupted shutdown would leave sockets open, and fail a later test
                peer.end()
            else:
                task.cancel()
            with contextlib.suppress(asyncio.CancelledError, UpError):
                await task
            await self._watched()

    async def _watched(self) -> None:
        """Waits for the collection of events, which ends with the peer."""
        if self._watching is not None:
            await self._watching
            self._watching = None


class Lab:
    """The devices of one test."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.devices: list[Device] = []

    def device(self, name: str, home: Path | None = None) -> Device:
        made = Device(self, name, home or self.folder / name)
        self.devices.append(made)
        return made

    async def until(self, condition: Callable[[], object], what: str = "") -> None:
        """Waits until a condition holds; on failure shows the state of all devices."""
        if not await _poll(condition, 2 * POLL_S):
            raise AssertionError(f"it never came to this: {what}\n{self._describe_peers()}")

    async def until_all_know(self, *devices: Device) -> None:
        """Waits until each of them considers exactly all of them alive."""
        names = {each.name for each in devices}
        for device in devices:
            await self.until(lambda each=device: each.alive() == names, f"{device.name} knows {sorted(names)}")

    def _describe_peers(self) -> str:
        lines = []
        for device in self.devices:
            if device.runs:
                with contextlib.suppress(Exception):
                    lines.append(f"{device.name}: {device.states()}")
                lines += [f"    {event.kind}: {event.text}" for event in device.events[-20:]]
            lines += [f"    {text}" for text in (*device.owner.said, *device.owner.wrong)]
        return "\n".join(lines)


class LinkedProfile:
    """A profile with its keeper and its links on loopback, for parts of a peer.

    Args:
        by: the member that admitted it; None for a device in no mesh, itself for the founder.
    """

    def __init__(self, folder: Path, name: str, by: LinkedProfile | None = None, *, founds: bool = False) -> None:
        self.name = name
        self.home = Home(folder / name)
        self.profile = self.home.profile()
        self.key = self.profile.key
        self.id = self.key.id
        membership = None
        if founds:
            membership = create_mesh(self.key, "home", time.time(), os.urandom, device_name=name)
        elif by is not None:
            other = by.keeper.membership
            certificate = issue(by.key, other.mesh, self.key.public_key, name, time.time())
            membership = msgspec.structs.replace(other, chain=(*other.chain, certificate))
        if membership is not None:
            self.profile.save_membership(membership)
        self.profile.certificate_file.write_bytes(make_certificate(self.key.private_pem()))
        self.keeper = MembershipKeeper(self.profile, membership)
        self.port = 0
        self.to_close: list[Callable[[], None]] = []
        streams = TlsTransport(self.profile.certificate_file, self.profile.key_file)
        self.links = Links(self.key, streams, self.keeper, self._info)

    def _info(self) -> PeerInfo:
        addresses = (("127.0.0.1", self.port),) if self.port else ()
        return PeerInfo(id=self.id, key=self.key.public_key, name=self.name, version="1", addresses=addresses)

    async def start(self) -> LinkedProfile:
        self.port = await self.links.start(["127.0.0.1"])
        return self

    @property
    def address(self) -> tuple[str, int]:
        return "127.0.0.1", self.port

    async def close(self) -> None:
        for callback in self.to_close:
            callback()
        await self.links.close()
        self.profile.release()


def run_in_mesh(folder: Path, names: str, test) -> None:
    """Runs `test(*members)`; the first member admitted the others."""

    async def main() -> None:
        async with asyncio.timeout(LIMIT_S):
            first, *others = names.split()
            made = [LinkedProfile(folder, first, founds=True)]
            made += [LinkedProfile(folder, each, made[0]) for each in others]
            try:
                for device in made:
                    await device.start()
                await test(*made)
            finally:
                await asyncio.gather(*(each.close() for each in made))
            await _nothing_is_left()

    asyncio.run(main())
    gc.collect()


async def until(condition: Callable[[], object], what: str = "") -> None:
    """Waits until a condition holds; fails if it never does."""
    assert await _poll(condition, POLL_S), f"it never came to this: {what}"


async def _poll(condition: Callable[[], object], every_s: float) -> bool:
    for _ in range(round(PATIENCE_S / every_s)):
        if condition():
            return True
        await asyncio.sleep(every_s)
    return False


def run_in_lab(folder: Path, test) -> None:
    """Runs `test(lab)`, then stops everything; no task, timer or open socket may remain."""

    async def main() -> None:
        async with asyncio.timeout(LIMIT_S):
            lab = Lab(folder)
            try:
                await test(lab)
            finally:
                await asyncio.gather(*(each.cancel() for each in lab.devices))
            await _nothing_is_left()

    asyncio.run(main())
    gc.collect()


async def _nothing_is_left() -> None:
    for _ in range(20):  # transports close in the next turns of the loop
        await asyncio.sleep(0)
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    assert not tasks, f"still running: {tasks}"
    scheduled = getattr(asyncio.get_running_loop(), "_scheduled", ())
    timers = [each for each in scheduled if not each.cancelled() and "Timeout._on_timeout" not in repr(each)]
    assert not timers, f"still to come: {timers}"


def founded(lab: Lab, name: str, **options):
    """A first device that has founded a mesh; to be awaited."""
    return lab.device(name).up(**options)
