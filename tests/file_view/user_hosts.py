"""Devices of one person that are as different as devices on one machine can be.

The first is the caller's. The others see none of its files, and have no programs at all besides meshwit's Python. No
folder is shared with the test, so owners on disk are real: what root writes is root's until `Desk.give` hands it over.
"""

import contextlib
import os

import pytest

from meshwit.workspace.file_view.availability import FILE_VIEW, OBSTACLE, view_capabilities
from tests.accounts import FIRST_USER, PATH, Account, python_folders
from tests.mesh.devices import Device, devices
from tests.netlab import ThisMachine
from tests.programs.hosts import Shell, open_own_mesh, permanent_folder, separate_temporary_folder

PROGRAMS = ("/usr/bin", "/usr/sbin", "/usr/share", "/usr/local/bin", "/usr/lib/R", "/usr/libexec", "/etc/alternatives")


def require_views():
    if not (capabilities := view_capabilities()).get(FILE_VIEW):
        pytest.skip(f"needs a file view: {capabilities.get(OBSTACLE, 'only Linux has it')}")


class Desk:
    """The devices, and the caller's home folder `home`, in which `shell` runs lines in `work`."""

    def __init__(self, base, made):
        self.base, self.devices, self.caller = base, made, made[0]
        self.home = self.caller.user_home

    def shell(self, name, each="meshwit each"):
        (folder := self.home / name).mkdir(parents=True)
        self.give(folder)
        return Shell(folder, self.caller, each)

    def give(self, path=None):
        """Make the files that the test has written belong to the caller."""
        give(path or self.home, FIRST_USER)

    def configure(self, device, *, is_bare=True, has_fuse=True, disks=None, replaced=None):
        """Set what a device sees of this machine; see `Account`."""
        separate_temporary_folder(device)
        device.variables["PATH"] = PATH
        if os.geteuid() != 0:
            if disks or replaced or not has_fuse:
                pytest.skip("mounts need root")
            return
        hidden = [other.folder for other in self.devices if other is not device]
        if is_bare and device is not self.caller:
            hidden += PROGRAMS
            if any(path.startswith("/usr") for path in python_folders()):  # the system's Python needs its folder
                hidden.remove("/usr/bin")
        user = FIRST_USER + self.devices.index(device)
        device.account = Account(user, hidden=hidden, has_fuse=has_fuse, disks=disks or {}, replaced=replaced or {})
        give(device.folder, user)


def give(path, user):
    if os.geteuid() != 0:
        return
    os.chown(path, user, user, follow_symlinks=False)
    for parent, folders, files in os.walk(path):
        for name in (*folders, *files):
            if os.lstat(file := os.path.join(parent, name)).st_uid != user:
                os.chown(file, user, user, follow_symlinks=False)


@contextlib.contextmanager
def desk_of(count, *options, prepare=lambda desk: None, has_peers=True, variables=()):
    """Yield a desk whose devices have these variables. One device without a peer needs no root."""
    require_views()
    with permanent_folder() as base, contextlib.ExitStack() as stack:
        if count == 1 and not has_peers and os.geteuid() != 0:
            made = [Device(ThisMachine(), base / "d0", "d0")]
        else:
            _, made = stack.enter_context(devices(count, base))
        desk = Desk(base, made)
        for device in made:
            device.variables.update(variables)
            desk.configure(device)
        prepare(desk)
        if has_peers:
            open_own_mesh(made, *options)
        yield desk
