"""Peers for benchmarks on this device: `meshwit up` in a temporary home, on loopback only, with a controller."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import psutil

ROOT = Path(__file__).parents[1]


def loopback() -> str:
    """Name of the loopback interface, which depends on the system."""
    return next(
        name
        for name, addresses in psutil.net_if_addrs().items()
        if any(each.address == "127.0.0.1" for each in addresses)
    )


class Peers:
    """Home and controller for peers. `controller` is the source of a module with the class `name`."""

    def __init__(self, folder: Path, name: str, controller: str) -> None:
        plugin = folder / "plugin"
        module = f"{name.lower()}_work"
        info = plugin / f"{module}-1.0.dist-info"
        info.mkdir(parents=True)
        (plugin / f"{module}.py").write_text(controller)
        (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {module.replace('_', '-')}\nVersion: 1.0\n")
        (info / "entry_points.txt").write_text(f"[meshwit.controllers]\n{name.lower()} = {module}:{name}\n")
        self.home = folder / "home"
        self.home.mkdir()
        inherited = {key: value for key, value in os.environ.items() if not key.startswith("MESHWIT_")}
        self.environment = inherited | {
            "MESHWIT_HOME": str(self.home),
            "MESHWIT_BLENDER": "",
            "MESHWIT_MULTICAST": "off",
            "MESHWIT_INTERFACES": loopback(),
            "PYTHONPATH": os.pathsep.join((str(plugin), str(ROOT))),
        }

    def command(self, *words: str, **environment: str) -> str:
        """Run a command of meshwit; returns its output. Raises RuntimeError if it fails."""
        return self._run(words, environment, subprocess.PIPE)

    def unread(self, *words: str) -> None:
        """As `command`, for an output so large that reading it would disturb a measurement."""
        self._run(words, {}, subprocess.DEVNULL)

    def up(self, name: str, *options: str, **environment: str) -> dict[str, Any]:
        """Start a peer with one slot; returns the JSON of `meshwit up`, with its `pid` and its `log`."""
        output = self.command("up", "--background", "--json", "--name", name, "--slots", "1", *options, **environment)
        peer: dict[str, Any] = json.loads(output.splitlines()[-1])
        return peer

    def _run(self, words: tuple[str, ...], environment: dict[str, str], stdout: int) -> str:
        done = subprocess.run(
            [sys.executable, "-m", "meshwit", *words],
            env=self.environment | environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=subprocess.PIPE,
            text=True,
        )
        output = done.stdout or ""
        if done.returncode:
            raise RuntimeError(f"meshwit {words[0]} ended with {done.returncode}: {(output + done.stderr)[-300:]}")
        return output
