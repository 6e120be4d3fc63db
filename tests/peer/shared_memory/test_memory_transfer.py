"""Peers of one device: the proof that they are, buffers through memory, and the files left when one ends."""

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest

from meshwit.model.ids import PeerId
from meshwit.peer.exec.messages import SegmentRef
from meshwit.peer.exec.shared_directory import memory_root
from meshwit.peer.exec.shared_memory import SegmentError
from meshwit.peer.transport.shared_memory import shared_folder
from meshwit.peer.transport.shared_memory.memory_transfer import VARIABLE, MemoryTransfer, MemoryTransferSettings
from meshwit.peer.transport.shared_memory.messages import MemoryFreed, MemoryOffer, MemoryProof, decode, encode, proof
from tests.patience import PATIENCE_S
from tests.portability import needs_posix

ROOT = Path(__file__).parents[3]
MIB = 1 << 20
SMALL = MemoryTransferSettings(out_count_max=4, held_count_max=2)
CHILD = """
import asyncio, sys, time
from pathlib import Path
from meshwit.peer.transport.shared_memory.shared_folder import OwnFolder
from meshwit.peer.transport.shared_memory.messages import MemoryOffer, encode, proof
from meshwit.peer.exec.shared_memory import Segments
folder = OwnFolder()
out = Segments(folder.path, "out", 1 << 26, 8)
nonce = bytes(16)
offer = MemoryOffer(folder.path.name, nonce, proof(folder.secret, "own", nonce, sys.argv[1], sys.argv[2]), "/nowhere")
print(encode(offer).hex(), folder.path)
places, _ = out.place_all([memoryview(bytes([n]) * (1 << 20)) for n in range(2)], sys.argv[2])
print(*(each.name for each in places), flush=True)
time.sleep(600)
"""


class Pair:
    """Some peers of this device, linked by calls; messages arrive in the next turn of the loop."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.peers: dict[PeerId, MemoryTransfer] = {}
        self.accused: list[tuple[PeerId, str]] = []
        self.said: list[tuple[PeerId, PeerId, bytes]] = []

    def add(self, name: str, settings: MemoryTransferSettings = SMALL) -> PeerId:
        me = PeerId(name)

        def send(peer: PeerId, payload: bytes) -> bool:
            self.said.append((me, peer, payload))
            asyncio.get_running_loop().call_soon(self._arrive, me, peer, payload)
            return True

        self.peers[me] = MemoryTransfer(
            me, self.folder / name, send, lambda who, why: self.accused.append((who, why)), settings
        )
        return me

    def _arrive(self, sender: PeerId, peer: PeerId, payload: bytes) -> None:
        if peer in self.peers:
            self.peers[peer].received(sender, payload)

    async def link(self, one: PeerId, other: PeerId) -> None:
        self.peers[one].link_up(other)
        self.peers[other].link_up(one)
        await until(lambda: self.peers[one].shares_memory_with(other) and self.peers[other].shares_memory_with(one))

    def folder_of(self, name: PeerId) -> Path:
        offers = (decode(payload) for sender, _, payload in self.said if sender == name)
        return memory_root() / next(each.folder for each in offers if isinstance(each, MemoryOffer))

    def segments(self, name: PeerId) -> list[str]:
        return sorted(path.name for path in self.folder_of(name).glob("*.seg"))


async def until(true: Callable[[], object]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not true():
            await asyncio.sleep(0.002)


def play(tmp_path: Path, story: Callable[[Pair], Awaitable[None]]) -> None:
    async def run() -> None:
        pair = Pair(tmp_path)
        try:
            await story(pair)
        finally:
            for peer in pair.peers.values():
                peer.close()

    asyncio.run(run())


def test_local_peers_verify_and_share_memory(tmp_path: Path):
    async def story(pair: Pair) -> None:
        a, b = pair.add("a"), pair.add("b")
        await pair.link(a, b)
        assert pair.peers[a].store_of(b) == tmp_path / "b"
        for sender, reader in ((a, b), (b, a)):
            data = os.urandom(MIB + 5)
            ref = pair.peers[sender].place(reader, data)
            assert ref is not None
            assert bytes(pair.peers[reader].view(sender, ref)) == data
        assert not pair.accused
        assert pair.peers[a].place(b, b"short") is None, "it costs less on the link"

    play(tmp_path, story)


def test_close_removes_folders_and_keeps_mappings(tmp_path: Path):
    async def story(pair: Pair) -> None:
        a, b = pair.add("a"), pair.add("b")
        await pair.link(a, b)
        ref = pair.peers[a].place(b, b"\x07" * MIB)
        assert ref is not None
        view = pair.peers[b].view(a, ref)
        folder = pair.folder_of(a)
        assert folder.is_dir()
        pair.peers[a].close()
        pair.peers[a].link_down(b)
        assert pair.peers[a].place(b, b"\x07" * MIB) is None
        assert not folder.exists() or sys.platform == "win32"
        assert bytes(view) == b"\x07" * MIB

    play(tmp_path, story)


def test_variable_disables_shared_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv(VARIABLE, "off")

    async def story(pair: Pair) -> None:
        a, b = pair.add("a"), pair.add("b")
        pair.peers[a].link_up(b)
        assert not pair.said
        assert pair.peers[a].place(b, bytes(MIB)) is None

    play(tmp_path, story)


def test_segments_are_bounded_and_reused(tmp_path: Path):
    async def story(pair: Pair) -> None:
        a, b = pair.add("a"), pair.add("b")
        await pair.link(a, b)
        sender, reader = pair.peers[a], pair.peers[b]
        refs = [sender.place(b, bytes([n]) * MIB) for n in range(6)]
        assert [ref is not None for ref in refs] == [True] * 4 + [False] * 2
        views = [reader.view(a, ref) for ref in refs if ref is not None]
        assert [view[0] for view in views] == [0, 1, 2, 3]
        # Two are mapped; the others were copied and are free again, although the reader still has them.
        await until(lambda: sender.place(b, bytes([9]) * MIB) is not None)
        await until(lambda: sender.place(b, bytes([9]) * MIB) is not None)
        assert sender.place(b, bytes(MIB)) is None
        assert [bytes(view) for view in views] == [bytes([n]) * MIB for n in range(4)]
        views.clear()
        await until(lambda: sender.place(b, bytes(MIB)) is not None)
        assert len(pair.segments(a)) == 4

    play(tmp_path, story)


def test_lent_segments_are_not_reused_after_disconnect(tmp_path: Path):
    async def story(pair: Pair) -> None:
        a, b = pair.add("a"), pair.add("b")
        await pair.link(a, b)
        ref = pair.peers[a].place(b, b"\x01" * MIB)
        lost = pair.peers[a].place(b, b"\x02" * MIB)
        assert ref is not None and lost is not None
        view = pair.peers[b].view(a, ref)
        pair.peers[a].link_down(b)
        pair.peers[b].link_down(a)
        assert pair.segments(a) == [] or sys.platform == "win32"
        await pair.link(a, b)
        again = [pair.peers[a].place(b, b"\x03" * MIB) for _ in range(4)]
        assert ref.name not in {each.name for each in again if each is not None}
        assert bytes(view) == b"\x01" * MIB
        with pytest.raises(SegmentError):
            pair.peers[b].view(a, lost)

    play(tmp_path, story)


@pytest.mark.processes
@needs_posix("way to remove a mapped file")
def test_killed_peer_leaks_nothing(tmp_path: Path):
    async def story(pair: Pair) -> None:
        a, b = pair.add("a"), PeerId("b")
        child = subprocess.Popen(
            [sys.executable, "-c", CHILD, b, a], stdout=subprocess.PIPE, text=True, cwd=ROOT, env=os.environ
        )
        try:
            assert child.stdout is not None
            offer, path = child.stdout.readline().split()
            names = child.stdout.readline().split()
            folder, peer = Path(path), pair.peers[a]
            peer.link_up(b)
            peer.received(b, bytes.fromhex(offer))
            await until(lambda: peer.store_of(b) is not None)
            mine = decode(pair.said[0][2])
            assert isinstance(mine, MemoryOffer)
            secret = shared_folder.find(mine.folder)
            assert secret is not None
            peer.received(b, encode(MemoryProof(proof(secret[1], "read", mine.nonce, b, a))))
            assert peer.place(b, bytes(MIB)) is not None
            view = peer.view(b, SegmentRef(names[0], 0, MIB))
            child.kill()
            child.wait()
            peer.link_down(b)
            await until(lambda: not folder.exists())
            assert bytes(view) == bytes(MIB)
            assert pair.segments(a) == []
            assert peer.place(b, bytes(MIB)) is None
            with pytest.raises(SegmentError):
                peer.view(b, SegmentRef(names[1], 0, MIB))
        finally:
            child.kill()
            child.communicate()

    play(tmp_path, story)


# --- proofs that are none --------------------------------------------------------------------------------------------


def _seen(name: str, *before: str) -> bool:
    code = f"from meshwit.peer.transport.shared_memory.shared_folder import find; print(find({name!r}) is not None)"
    reported = subprocess.run(
        [*before, sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True
    )
    return reported.stdout.strip() == "True"


@pytest.mark.processes
def test_folder_is_visible_only_in_same_mount_namespace():
    own = shared_folder.OwnFolder()
    try:
        assert _seen(own.path.name)
        apart = ["unshare", "--mount", "--net", "sh", "-c"]
        mounts = f"mount -t tmpfs none {own.path.parent}"
        if Path(sys.executable).is_relative_to(own.path.parent) or ROOT.is_relative_to(own.path.parent):
            pytest.skip("what runs here lies where the folder does")
        if sys.platform != "linux" or shutil.which("unshare") is None:
            pytest.skip("namespaces are Linux's")
        if subprocess.run([*apart, mounts], capture_output=True, check=False).returncode:
            pytest.skip("namespaces are not permitted here")
        assert not _seen(own.path.name, *apart, f'{mounts} && exec "$@"', "sh")
    finally:
        own.close()


@pytest.mark.parametrize("name", ["", ".", "..", "../x", "meshwit-exec-1-2-nothing", "/etc", "meshwit-exec-1-2-a/../b"])
def test_attack_path_traversal_in_names(name: str):
    assert shared_folder.find(name) is None


@pytest.mark.skipif(sys.platform == "win32", reason="modes are POSIX's")
def test_attack_folder_with_open_permissions():
    own = shared_folder.OwnFolder()
    try:
        assert shared_folder.find(own.path.name) == (own.path, own.secret)
        own.path.chmod(0o755)
        assert shared_folder.find(own.path.name) is None
        own.path.chmod(0o700)
        (own.path / "secret").unlink()
        (own.path / "secret").symlink_to("/etc/hostname")
        assert shared_folder.find(own.path.name) is None
    finally:
        own.close()


def test_attack_offering_another_peers_folder(tmp_path: Path):
    """A peer that learned only the name, or passes on an offer made to it, cannot make others read there."""

    async def story(pair: Pair) -> None:
        victim, reader, thief = pair.add("victim"), pair.add("reader"), PeerId("thief")
        pair.peers[victim].link_up(thief)
        offer = decode(pair.said[-1][2])
        assert isinstance(offer, MemoryOffer)
        for owned in (offer.owned, bytes(32)):
            pair.peers[reader].link_up(thief)
            pair.accused.clear()
            pair.peers[reader].received(thief, encode(msgspec.structs.replace(offer, owned=owned)))
            await until(lambda: pair.accused)
            assert pair.accused == [(thief, "offered a folder that is not its own")]
            assert pair.peers[reader].store_of(thief) is None
            with pytest.raises(SegmentError):
                pair.peers[reader].view(thief, SegmentRef("out-1.seg", 0, 1))

    play(tmp_path, story)


def test_attack_wrong_or_relayed_proof(tmp_path: Path):
    """A peer elsewhere has the answer computed by a peer on this device: it is valid for that peer alone."""

    async def story(pair: Pair) -> None:
        a, b, thief = pair.add("a"), pair.add("b"), PeerId("thief")
        pair.peers[a].link_up(thief)
        offer = decode(pair.said[-1][2])
        found = shared_folder.find(offer.folder) if isinstance(offer, MemoryOffer) else None
        assert isinstance(offer, MemoryOffer) and found is not None
        by_b = proof(found[1], "read", offer.nonce, b, thief)
        for wrong in (bytes(32), offer.owned, by_b, proof(found[1], "read", bytes(16), thief, a)):
            pair.accused.clear()
            pair.peers[a].received(thief, encode(MemoryProof(wrong)))
            assert pair.accused == [(thief, "referred to a file outside this peer's folder")]
            assert not pair.peers[a].shares_memory_with(thief)
            assert pair.peers[a].place(thief, bytes(MIB)) is None
        pair.peers[a].received(thief, encode(MemoryProof(proof(found[1], "read", offer.nonce, thief, a))))
        assert pair.peers[a].shares_memory_with(thief)

    play(tmp_path, story)


def test_attack_double_or_invalid_free(tmp_path: Path):
    async def story(pair: Pair) -> None:
        a, b = pair.add("a"), pair.add("b")
        await pair.link(a, b)
        ref = pair.peers[a].place(b, bytes([1]) * MIB)
        assert ref is not None
        pair.peers[a].received(b, encode(MemoryFreed([ref.name] * 5 + ["out-77.seg", "../x"])))
        placed = [pair.peers[a].place(b, bytes([n]) * MIB) for n in range(4)]
        assert len({each.name for each in placed if each is not None}) == 4
        pair.peers[a].received(b, b"\xc1")
        assert pair.accused == [(b, "sent an invalid shared memory message")]

    play(tmp_path, story)
