"""Gates that bring the tasks of one job to several devices, without turning placement off.

A gate names the devices that must get work. Tasks on any other device, such as the caller's, wait at the gate until a
task has passed it and ended on each named one. They keep their slots busy meanwhile, so nothing is taken back. The job
needs more tasks than those slots, so give the devices a fixed number with `--slots`.

Tasks reach a gate by UDP, because meshwit would react to a connection, and to a file that they share. A flag is
simpler: a task waits until the test raises it on that device.
"""

import contextlib
import itertools
import socket
import socketserver
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from tests.mesh.devices import PATIENCE_S, Device
from tests.programs.hosts import Shell

GATED = """
def gated(function):
    import os, socket, uuid
    (address, port), key = os.environ["TEST_GATES"].split(), uuid.uuid4().hex

    def call(*arguments):
        with socket.socket(type=socket.SOCK_DGRAM) as connection:
            connection.connect((address, int(port)))
            connection.sendall(f"{key} d1\\n".encode())
            connection.recv(1)
            return function(*arguments)

    return call
"""
"""Source for a caller's program: `gated(function)` puts a function behind a new gate for d1."""
UNTIL_REFUSED = """
def map_until_refused(executor, function, inputs):
    import logging
    messages = []
    logging.getLogger("meshwit").addFilter(lambda record: messages.append(record.getMessage()) or True)
    results = list(executor.map(function, inputs))
    while not any("d1 does not help" in message for message in messages):
        assert list(executor.map(function, inputs)) == results
    return results
"""
"""The same for a function that d1 cannot even load, so that it would never reach a gate."""
_SCRIPT = """printf -v file '\\057dev\\057udp\\057{}\\057{}'; exec 9<> $file; echo {} >&9; read <&9; exec "$@"\n"""
"""The slashes are escaped, because a program that names a path outside its folder stays on the caller's device."""


class Gates(socketserver.ThreadingUDPServer):
    """Serves the gates of a test. A task sends a gate's key and devices, and keeps its socket open until it ends.

    Attributes:
        missed: the devices that a task has waited for in vain.
    """

    daemon_threads = True

    def __init__(self, devices: Sequence[Device]) -> None:
        with devices[0].host.entered():
            super().__init__((devices[0].host.address, 0), socketserver.BaseRequestHandler)
        self.missed: set[str] = set()
        self._devices = {device.host.address: device for device in devices}
        self._numbers = itertools.count(1)
        self._changed = threading.Condition()
        self._open: set[str] = set()
        self._begun: defaultdict[str, set[str]] = defaultdict(set)
        self._ended: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, shell: Shell, *devices: str) -> str:
        """Return a command that passes a new gate, and then runs its arguments, if it has any.

        Name a device twice to wait for two of its tasks. The default is d1.
        """
        key = f".gate{next(self._numbers)}"
        (shell.folder / key).write_text(_SCRIPT.format(*self.server_address, " ".join([key, *(devices or ["d1"])])))
        return f"bash {key}"

    def open(self, gate: str) -> None:
        """Let all tasks pass a gate from `add`."""
        with self._changed:
            self._open.add(gate.split()[-1])
            self._changed.notify_all()

    def finish_request(self, request: tuple[bytes, socket.socket], client_address: tuple[str, int]) -> None:
        (key, *wanted), device = request[0].decode().split(), self._devices[client_address[0]]
        self._admit(key, device.name, Counter(wanted))
        with contextlib.suppress(OSError):  # the test has ended
            self.socket.sendto(b"\n", client_address)
            while key not in self._open and _has_udp_port(device, client_address[1]):
                time.sleep(0.02)
        with self._changed:
            self._ended[key][device.name] += 1
            self._changed.notify_all()

    def _admit(self, key: str, device: str, wanted: Counter[str]) -> None:
        def find_awaited() -> set[str]:
            if device in wanted:  # or the first of several could do all the work
                return wanted.keys() - self._begun[key]
            return set(wanted - self._ended[key])

        with self._changed:
            self._begun[key].add(device)
            self._changed.notify_all()
            if not self._changed.wait_for(lambda: key in self._open or not find_awaited(), PATIENCE_S):
                self.missed |= find_awaited()
                self._open.add(key)


def _has_udp_port(device: Device, port: int) -> bool:
    with device.host.entered(), open("/proc/thread-self/net/udp") as table:
        return any(line.split()[1].endswith(f":{port:04X}") for line in table)


@contextlib.contextmanager
def serve_gates(devices: Sequence[Device]) -> Iterator[Gates]:
    """Serve gates to the programs that start on these devices. Fails if a gate's device got no task."""
    with Gates(devices) as gates:
        for device in devices:
            device.variables["TEST_GATES"] = "{} {}".format(*gates.server_address)
        threading.Thread(target=gates.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield gates
        finally:
            gates.shutdown()
    assert not gates.missed, f"tasks waited in vain for {sorted(gates.missed)}"


def wait_for_flag(name: str) -> str:
    """Return a shell command that ends when a flag is raised, which is when an abstract socket has its name.

    A file would make a view repeat the run that found it absent. The list's path is spelled with escapes, because a
    program that names one outside its folder stays on the caller's device.
    """
    return rf'until grep -q @{name}$ $(printf "\057proc\057net\057unix"); do sleep 0.1; done'


@contextlib.contextmanager
def raise_flag(device: Device, name: str) -> Iterator[None]:
    """Let the tasks on a device pass `wait_for_flag`."""
    with device.host.entered():
        flag = socket.socket(socket.AF_UNIX)
    with flag:
        flag.bind(f"\0{name}")
        yield
