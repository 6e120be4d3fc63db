"""Two hosts with one core each, and a link of a given speed. The second has only meshwit."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.accounts import FIRST_USER
from tests.file_view.user_hosts import Desk
from tests.mesh.devices import Device, wait_for
from tests.natlab import Natlab
from tests.programs.hosts import adopt, permanent_folder

SITES = "near", "far"


class Hosts:
    """The second host's peer runs only within `second_host`."""

    def __init__(self, desk: Desk) -> None:
        self.desk, (self.caller, self.worker) = desk, desk.devices
        self.cores = [str(core) for core in sorted(os.sched_getaffinity(0))[:2]]
        self._accounts = desk.base / "passwd"  # ssh and sshd refuse to run without their users
        added = f"caller:x:{FIRST_USER}:{FIRST_USER}::{desk.home}:/bin/sh\nsshd:x:65534:65534::/run/sshd:/bin/false\n"
        self._accounts.write_text(Path("/etc/passwd").read_text() + added)
        for device, core in zip(desk.devices, self.cores, strict=True):
            desk.configure(device, replaced={"/etc/passwd": str(self._accounts)})
            device.prefix = ["taskset", "-c", core]
        self.caller.up("--new")
        self.caller.wait_until_up()
        self.worker.up("--invite", self.caller.run_ok("invite", "--token").strip())
        self._await_link()
        adopt(self.caller, self.worker)
        self._stop_worker()

    @contextlib.contextmanager
    def second_host(self, *options: str) -> Iterator[None]:
        """Start its peer, with nothing of the caller in its cache."""
        for store in ("blocks", "blobs"):
            shutil.rmtree(self.worker.cache / store, ignore_errors=True)
        self.worker.up(*options)
        self._await_link()
        try:
            yield
        finally:
            self._stop_worker()

    def _await_link(self) -> None:
        def is_linked() -> bool:
            return "d1" in self.caller.alive() and self.caller.peers()["d1"]["route"] and "d0" in self.worker.alive()

        wait_for(is_linked, "they meet", *self.desk.devices)

    def _stop_worker(self) -> None:
        self.worker.stop()
        wait_for(lambda: "d1" not in self.caller.alive(), "it leaves")

    @contextlib.contextmanager
    def start_rivals(self, line: str) -> Iterator[dict[str, str]]:
        """Start the server that a line needs, and yield its variable. There the second host has all software."""
        with contextlib.ExitStack() as stack:
            yield {"dask": self._start_dask(stack)} if "$dask" in line else {"over_ssh": self._start_ssh(stack)}

    def _start(self, stack: contextlib.ExitStack, device: Device, *command: str) -> None:
        process = stack.enter_context(device.host.popen([*device.prefix, *command], stderr=subprocess.DEVNULL))
        stack.callback(process.terminate)

    def _start_dask(self, stack: contextlib.ExitStack) -> str:
        address, dask = f"tcp://{self.caller.host.address}:8786", [sys.executable, "-m", "dask"]
        self._start(stack, self.caller, *dask, "scheduler", "--no-dashboard")
        for device in self.desk.devices:
            self._start(stack, device, *dask, "worker", address, "--nthreads", "1", "--no-dashboard", "--no-nanny")
        self.caller.host.run(
            [sys.executable, "-c", f"import distributed as d; d.Client('{address}').wait_for_workers(2)"]
        )
        return address

    def _start_ssh(self, stack: contextlib.ExitStack) -> str:
        """Return the options of GNU parallel. Its connections are shared, which is its fastest way."""
        folder = stack.enter_context(permanent_folder())
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
        (folder / "server").write_text(
            f"HostKey {folder}/key\nAuthorizedKeysFile {folder}/key.pub\nStrictModes no\nPidFile none\n"
            f"SetEnv HOME={folder} LC_ALL=C PATH={self.caller.variables['PATH']}\n"
        )
        (folder / "client").write_text(
            f"User root\nIdentityFile {folder}/key\nUserKnownHostsFile {folder}/known\nConnectionAttempts 5\n"
            f"StrictHostKeyChecking accept-new\nControlMaster auto\nControlPersist 20\nControlPath {folder}/%h\n"
        )
        (client := folder / "ssh").write_text(f'#!/bin/sh\nexec ssh -F {folder}/client "$@"\n')
        client.chmod(0o755)
        self.desk.give(folder)
        (folder / "home").mkdir()
        mounts = f"mount --bind {folder}/home {self.desk.home} && mount -t tmpfs none /run && mkdir /run/sshd"
        script = f'{mounts} && mount --bind {self._accounts} /etc/passwd && exec "$(command -v sshd)" -D -f "$0"'
        self._start(stack, self.worker, "unshare", "--mount", "sh", "-c", script, str(folder / "server"))
        connect = [str(client), self.worker.host.address, "true"]
        if self.caller.popen(connect, stderr=subprocess.DEVNULL).wait():
            raise RuntimeError("sshd has not started")
        return f"--ssh {client} -S 1/:,1/{self.worker.host.address}"


@contextlib.contextmanager
def open_hosts(mbit: int, round_trip_ms: int) -> Iterator[Hosts]:
    """Yield the hosts, of which the first has a running peer."""
    with permanent_folder() as base, Natlab(**dict.fromkeys(SITES, "public")) as lab, contextlib.ExitStack() as stack:
        made = [Device(host, base / f"d{index}", f"d{index}") for index, host in enumerate(lab.hosts.values())]
        for device, site in zip(made, SITES, strict=True):
            lab.limit(site, mbit, queue_ms=50)
            stack.callback(device.stop)
        if round_trip_ms:
            lab.delay(SITES[1], round_trip_ms // 2)
        yield Hosts(Desk(base, made))
