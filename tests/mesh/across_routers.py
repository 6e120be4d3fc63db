"""Real peers behind the routers of a `Natlab`, for tests and benchmarks."""

import re
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from tests.mesh.devices import Device, wait_for
from tests.mesh.job_sites import WORK, ItemLog, Site, install, wait_for_exit
from tests.natlab import Natlab
from tests.netlab import Host

SO_RCVBUFFORCE = 33
"""Lets root exceed the limit of the system."""
READ = """
Job:Main(String:notes, Int:count, String:where)
{
    Blob:data = Files.Read("data.bin");
    ProcessingOptions:there = ProcessingOptions(Requires: where);
    IntCollection:sizes = Grid.ForEach(x in Int.Range(0, count), there) => Site.Read(x, notes, data);
}
"""


class Member(Site):
    """A device with one slot and the test controller."""

    def up(self, *options: str, typed: bool = False) -> None:
        self.log.unlink(missing_ok=True)
        Device.up(self, "--slots", "1", *options, typed=typed)

    @contextmanager
    def api(self) -> Iterator[ControlClient]:
        self.wait_until_up()
        with self.host.entered():
            yield ControlClient(*next(iter(runtime_file.list_running(self.home))))

    def token(self) -> str:
        with self.api() as api:
            return api.invite("token").text

    def network(self):
        with self.api() as api:
            return api.mesh().network

    def link(self, other: Device) -> dict:
        return self.peers().get(other.name, {})

    def wait_for_route(self, other: Device, *routes: str) -> None:
        """Wait for a link to a live member, with one of these routes if any are given."""

        def is_there() -> bool:
            link = self.link(other)
            return link.get("route") in (routes or ("local", "direct", "relayed")) and link["state"] == "alive"

        wait_for(is_there, f"{self.name} reaches {other.name} {routes}", self, other)

    def reply_code(self) -> str:
        return wait_for(lambda: re.search(r"meshwit approve (\S+)", self.read_log()), "a reply code", self)[1]

    def new_notes(self) -> ItemLog:
        return ItemLog(self.folder / f"notes{len(list(self.folder.glob('notes*')))}")

    def start_work(self, notes: ItemLog, count: int, *options: str, seconds: float = 0.02) -> subprocess.Popen[str]:
        (self.folder / "work.wit").write_text(WORK)
        return self.start("work.wit", f"--notes={notes}", f"--count={count}", f"--seconds={seconds}", *options)

    def start_reading(
        self, notes: ItemLog, data: bytes, readers: Sequence[Device], standbys=0
    ) -> subprocess.Popen[str]:
        (self.folder / "data.bin").write_bytes(data)
        (self.folder / "read.wit").write_text(READ)
        where = " or ".join(f'peer == "{each.name}"' for each in readers)
        parameters = f"--notes={notes}", f"--count={3 * len(readers)}", f"--where={where}"
        return self.start("read.wit", *parameters, "--standbys", str(standbys))

    def finish(self, run: subprocess.Popen[str]) -> str:
        code, _, err = wait_for_exit(run, self)
        assert code == 0, err
        return err

    def work_with(self, *others: Device) -> ItemLog:
        """Lead a job that cannot end unless this device and the others all take part."""
        notes = self.new_notes()
        with notes.held_until_all_began([each.name for each in (self, *others)], self, *others):
            run = self.start_work(notes, 20)
        self.finish(run)
        return notes

    def send_blob(self, data: bytes, *readers: Device) -> None:
        notes = self.new_notes()
        with notes.held_until_all_began([each.name for each in readers], self, *readers):
            run = self.start_reading(notes, data, readers)
        self.finish(run)


@contextmanager
def sites(folder: Path, **kinds: str) -> Iterator[tuple[Natlab, list[Member]]]:
    """A lab with a device on each host. No peer runs yet."""
    installed = install(folder / "installed")
    with Natlab(**kinds) as lab:
        members = [Member(host, folder / name, name, installed) for name, host in lab.hosts.items()]
        try:
            yield lab, members
            for device in members:
                assert "Traceback" not in device.read_log(), device.read_log()
        finally:
            for device in members:
                if device.peer is not None:
                    device.peer.terminate()
            for device in members:
                device.stop()


def meet_at(hub: Member, others: Sequence[Member], *options: str) -> None:
    """Found a mesh on a reachable device, and let the others join by its token alone."""
    hub.up("--new", *options)
    token = hub.token()
    for device in others:
        device.up("--invite", token)
    for device in others:
        device.wait_for_route(hub)


@contextmanager
def captured(host: Host) -> Iterator[bytearray]:
    """The packets that a host of the lab sends and receives. They appear when the block ends.

    The kernel keeps them until then, since a reader on a busy machine would miss most of a burst.
    """
    packets = bytearray()
    with host.entered():
        sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    with sock:
        sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 28)
        sock.bind(("eth0", 0))
        yield packets
        with suppress(BlockingIOError):
            while True:
                packets.extend(sock.recv(1 << 17, socket.MSG_DONTWAIT))
