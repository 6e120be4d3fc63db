"""Runs shell lines that use `meshwit each`, on one device or in a mesh without a shared disk."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.mesh.devices import ROOT, devices, open_mesh, wait_for
from tests.netlab import require_netlab

PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
FILE_MEANS = {"MESHWIT_FILE_VIEW": os.environ.get("MESHWIT_TEST_FILE_VIEW", "off"), "MESHWIT_FILE_VIEW_RECALL": "off"}
"""These hosts use copies, as all but Linux must. `tests/file_view` has those with views."""


@contextlib.contextmanager
def own_devices(count, folder, *options, prepare=lambda made: None):
    """Devices of one person. Only the first one sees `folder / "work"`."""
    (folder / "work").mkdir()
    with devices(count, folder) as (_, made):
        for device in made:
            device.variables |= FILE_MEANS
        for device in made[1:]:
            device.hidden = folder / "work"
            device.variables["PATH"] = PATH
        prepare(made)
        open_mesh(made, *options)
        for device in made[1:]:
            made[0].run_ok("mine", device.name)
            device.run_ok("mine", "d0")
            wait_for(lambda e=device: made[0].peers()[e.name]["own"] and e.peers()["d0"]["own"], "one owner", *made)
        yield made


@contextlib.contextmanager
def separate_hosts(count=2, *options, blender=""):
    """Own devices, outside the temporary folder, each with its own home and temporary folder. Yields the first one's
    folder, which the others do not see, and the devices."""

    def separate(made):
        for device in made:
            device.blender = blender
            for variable, name in (("HOME", "user"), ("TMPDIR", "tmp")):
                (device.folder / name).mkdir()
                device.variables[variable] = str(device.folder / name)

    require_netlab()
    with (
        tempfile.TemporaryDirectory(prefix="meshwit-hosts-", dir="/srv") as base,
        own_devices(count, Path(base), *options, prepare=separate) as made,
    ):
        yield Path(base, "work"), made


class Shell:
    """A folder in which `each` stands for `meshwit each` with some options."""

    def __init__(self, folder, device=None, each="meshwit each"):
        self.folder, self.device, self._each = folder, device, each
        folder.mkdir(exist_ok=True)

    def start(self, line):
        beside = self.folder.parent
        alone = {"MESHWIT_HOME": f"{beside}/home", "XDG_CACHE_HOME": f"{beside}/cache", "PYTHONPATH": str(ROOT)}
        environment = self.device.environment if self.device else os.environ | alone | FILE_MEANS
        environment |= {"PATH": PATH, "LC_ALL": "C"}
        arguments = ["bash", "-c", f"shopt -s expand_aliases\nalias each=\"$0\" exec='exec '\n{line}", self._each]
        popen = self.device.popen if self.device else subprocess.Popen
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return popen(arguments, cwd=self.folder, env=environment, errors="surrogateescape", **pipes)

    def __call__(self, line, code=0):
        return self.finish(self.start(line), code)

    def finish(self, process, code=0):
        out, err = process.communicate(timeout=600)
        assert code in (None, process.returncode), f"{process.returncode}: {out}{err}"
        return subprocess.CompletedProcess(process.args, process.returncode, out, err)

    def files(self):
        """The content of each file, the target of each link, and None for each folder."""
        return {
            path.relative_to(self.folder).as_posix(): (
                path.readlink() if path.is_symlink() else path.read_bytes() if path.is_file() else None
            )
            for path in self.folder.rglob("*")
        }
