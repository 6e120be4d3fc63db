"""Peers of a mesh for tests of the wire: real keys, real TLS, real sockets; membership is a list."""

import asyncio
import contextlib
import hashlib
from pathlib import Path

from meshwit.model.ids import PeerId
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import Link, LinkEnd, LinkError, Links, LinkSettings
from meshwit.peer.transport.peer_info import PeerInfo
from meshwit.peer.transport.tls import make_certificate
from meshwit.peer.transport.tls_transport import TlsTransport
from meshwit.peer.trust.keys import DeviceKey, verify
from meshwit.version import PROTOCOL
from tests.patience import run_steadily

LOOPBACK = ("127.0.0.1",)


def key(name: str) -> DeviceKey:
    """The same key for the same name, every time."""
    return DeviceKey(hashlib.sha256(name.encode()).digest())


class ListedAuthority:
    """Admits peers whose chain names the mesh, unless they are expelled."""

    def __init__(self, device: DeviceKey, mesh: str = "mesh") -> None:
        self.signer = device
        self.mesh = mesh
        self.chain = b"member of " + mesh.encode()
        self.expelled: set[bytes] = set()

    def mesh_hash(self, nonce: bytes) -> bytes:
        return hashlib.sha256(nonce + self.mesh.encode()).digest()

    def admits(self, chain: bytes, public_key: bytes) -> str:
        if public_key in self.expelled:
            return "that device was expelled"
        return "" if chain == b"member of " + self.mesh.encode() else "its certificate is not of this mesh"


class TestPeer:
    """A peer with its links, and the events of both."""

    __test__ = False

    def __init__(self, folder: Path, name: str, mesh: str = "mesh", settings: LinkSettings | None = None) -> None:
        self.key = key(name)
        self.id = self.key.id
        self.name = name
        self.authority = ListedAuthority(self.key, mesh)
        self.certfile, self.keyfile = write_tls(folder, self.key)
        self.settings = settings or LinkSettings()
        self.port = 0
        self.protocol = PROTOCOL
        self.events: list[tuple] = []
        self.got: list[tuple[PeerId, bytes]] = []
        self.failed: list[LinkError] = []
        self.happened = asyncio.Event()
        self.links = Links(
            self.key,
            TlsTransport(self.certfile, self.keyfile),
            self.authority,
            self._info,
            self.settings,
            verify=verify,
        )
        self.links.report_to(self)
        self.links.on_message(Channel.JOB, self._message)

    @property
    def address(self):
        return "127.0.0.1", self.port

    async def start(self, hosts=LOOPBACK) -> None:
        self.port = await self.links.start(hosts)

    def ups(self) -> int:
        return sum(1 for each in self.events if each[0] == "up")

    def downs(self) -> list[LinkEnd]:
        return [each[2] for each in self.events if each[0] == "down"]

    async def until(self, condition) -> None:
        """Waits until a condition holds; every event checks it again."""
        while not condition():
            self.happened.clear()
            if condition():
                return
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0.002):
                    await self.happened.wait()

    def _info(self) -> PeerInfo:
        return PeerInfo(
            id=self.id,
            key=self.key.public_key,
            name=self.name,
            version="0.1.0",
            protocol=self.protocol,
            controllers={"grid": "1"},
            addresses=(("127.0.0.1", self.port),) if self.port else (),
        )

    def link_up(self, link: Link) -> None:
        self._note("up", link.peer)

    def link_down(self, peer: PeerId, end: LinkEnd) -> None:
        self._note("down", peer, end)

    def _note(self, *event) -> None:
        self.events.append(event)
        self.happened.set()

    def _message(self, link: Link, payload: bytes) -> None:
        self.got.append((link.peer, payload))
        self.happened.set()

    def dial_failed(self, peer: PeerId, error: LinkError) -> None:
        self.failed.append(error)
        self.happened.set()


def write_tls(folder: Path, device: DeviceKey) -> tuple[Path, Path]:
    """Writes key and certificate of a device for TLS."""
    certfile, keyfile = folder / f"{device.id}.crt", folder / f"{device.id}.key"
    if not certfile.exists():
        keyfile.write_bytes(device.private_pem())
        certfile.write_bytes(make_certificate(device.private_pem()))
    return certfile, keyfile


@contextlib.asynccontextmanager
async def peers(folder: Path, *names: str, settings: LinkSettings | None = None, mesh: str = "mesh"):
    """Peers that listen on loopback, and are closed at the end."""
    made = [TestPeer(folder, name, mesh, settings) for name in names]
    try:
        for peer in made:
            await peer.start()
        yield made
    finally:
        for peer in made:
            await peer.links.close()


def run(main, limit_s: float = 20) -> None:
    """Runs a test's coroutine; one that hangs fails."""

    async def limited() -> None:
        async with asyncio.timeout(limit_s):
            await main()

    run_steadily(limited())
