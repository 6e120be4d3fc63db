"""Runs shell lines that use `meshwit each`, on one device or in a mesh without a shared disk."""

import contextlib
import os
import re
import subprocess
import tempfile
from pathlib import Path

from tests.accounts import PATH, ordinary_account
from tests.mesh.devices import devices, open_mesh, wait_for
from tests.netlab import require_netlab


@contextlib.contextmanager
def own_devices(count, folder, *options, prepare=lambda made: None, variables=()):
    """Start the devices of one person, with these variables. Only the first one sees `folder / "work"`."""
    (folder / "work").mkdir()
    with devices(count, folder) as (_, made):
        for device in made:
            device.variables.update(variables)
        for device in made[1:]:
            device.hidden = folder / "work"
            device.variables["PATH"] = PATH
        prepare(made)
        open_own_mesh(made, *options)
        yield made


def open_own_mesh(made, *options):
    """Make one mesh of the devices, and give them all to the owner of the first."""
    open_mesh(made, *options)
    for device in made[1:]:
        adopt(made[0], device)


def adopt(caller, device):
    caller.run_ok("mine", device.name)
    device.run_ok("mine", caller.name)
    wait_for(
        lambda: caller.peers()[device.name]["own"] and device.peers()[caller.name]["own"], "one owner", caller, device
    )


@contextlib.contextmanager
def permanent_folder():
    """Yield a new folder outside the temporary one, to which meshwit applies other rules than to a user's files."""
    parent = "/srv" if os.geteuid() == 0 else Path.home()
    with tempfile.TemporaryDirectory(prefix="meshwit-hosts-", dir=parent) as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


def separate_temporary_folder(device):
    """Keep a device from finding the temporary files of the others."""
    (device.folder / "tmp").mkdir(exist_ok=True)
    device.variables["TMPDIR"] = str(device.folder / "tmp")


@contextlib.contextmanager
def separate_hosts(count=2, *options, blender="", variables=()):
    """Start `own_devices` in a permanent folder. Yields the first one's working folder, and the devices."""

    def separate(made):
        for device in made:
            device.blender = blender
            separate_temporary_folder(device)

    require_netlab()
    with permanent_folder() as base, own_devices(count, base, *options, prepare=separate, variables=variables) as made:
        yield base / "work", made


class Shell:
    """A folder in which `each` stands for `meshwit each` with some options.

    Without a device, lines run for a user who has no peer, and whose home folder is `user`, beside this folder.
    """

    def __init__(self, folder, device=None, each="meshwit each", variables=()):
        self.folder, self.device, self._each = folder, device, each
        self.variables = {"PATH": PATH, "LC_ALL": "C", **dict(variables)}
        self.account = device.account if device else ordinary_account(folder.parent)
        folder.mkdir(exist_ok=True)

    def start(self, line):
        arguments = ["bash", "-c", f"shopt -s expand_aliases\nalias each=\"$0\" exec='exec '\n{line}", self._each]
        options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        options |= {"cwd": self.folder, "errors": "surrogateescape"}
        if self.device:
            return self.device.popen(arguments, env=self.device.environment | self.variables, **options)
        (home := self.folder.parent / "user").mkdir(exist_ok=True)
        set_by_test = {name: value for name, value in os.environ.items() if name.startswith("MESHWIT_") and value}
        environment = self.account.environment(home) | set_by_test | self.variables
        return subprocess.Popen(self.account.wrap(arguments), env=environment, **options)

    def __call__(self, line, code=0):
        return self.finish(self.start(line), code)

    def finish(self, process, code=0):
        out, err = process.communicate(timeout=600)
        assert code in (None, process.returncode), f"{process.returncode}: {out}{err}"
        return subprocess.CompletedProcess(process.args, process.returncode, out, err)

    def explain(self):
        """What `meshwit explain` says about the latest job."""
        return self("meshwit explain").stdout

    def count_repeats(self):
        """The attempts of the latest job that were discarded."""
        return sum(map(int, re.findall(r"(\d+) attempts? .* had to be repeated", self.explain())))

    def files(self):
        """The content of each file, the target of each link, and None for each folder."""
        return {
            path.relative_to(self.folder).as_posix(): (
                path.readlink() if path.is_symlink() else path.read_bytes() if path.is_file() else None
            )
            for path in self.folder.rglob("*")
        }
