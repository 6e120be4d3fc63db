"""Devices that each run the meshwit of a given folder."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil

from tests.mesh.devices import Device, wait_for
from tests.netlab import Host, Netlab
from tests.released.releases import environment


class Member(Device):
    """A device that runs the meshwit of one folder.

    Attributes:
        code: that folder; an upgrade changes it.
        controllers: folders with controllers that are installed besides.
    """

    def __init__(self, host: Host, folder: Path, name: str, code: Path, *controllers: Path) -> None:
        super().__init__(host, folder, name)
        self.code = code
        self.controllers = controllers

    @property
    def environment(self) -> dict[str, str]:
        return (
            super().environment
            | environment(self.code, *self.controllers)
            | {"SITE_NAME": self.name, "HOSTNAME": self.name}
        )

    def asked(self, *arguments: str) -> Any:
        """The answer of a command that must succeed, from its JSON."""
        return json.loads(self.run_ok(*arguments, "--json"))

    def down(self) -> None:
        """Stops its background peer, and waits until the process has ended: it writes until then."""
        process = psutil.Process(json.loads((self.home / "peers" / "1" / "control.json").read_bytes())["pid"])
        self.run_ok("down")
        wait_for(lambda: not is_running(process), f"the peer of {self.name} has ended", self)

    def wait_until_alive(self, ids: Mapping[str, str]) -> None:
        """Until it holds these peers, and no others, for alive; their ids by name."""

        def are_alive() -> bool:
            return {name: each["id"] for name, each in self.peers().items() if each["state"] == "alive"} == ids

        wait_for(are_alive, f"{self.name} knows {', '.join(ids)}", self)


def is_running(process: psutil.Process) -> bool:
    """True until the process has ended, even if nobody has asked for its exit code."""
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@contextmanager
def members(folder: Path, code: dict[str, Path], *controllers: Path) -> Iterator[list[Member]]:
    """Devices on one network, by name with the code that each runs; all their processes end with the context."""
    with Netlab(len(code)) as lab:
        made = [
            Member(lab.host(index), folder / name, name, code_folder, *controllers)
            for index, (name, code_folder) in enumerate(code.items())
        ]
        try:
            yield made
        finally:
            for member in made:
                if member.peer is not None and member.peer.poll() is None:
                    member.peer.terminate()
            for member in made:
                member.stop()
