"""The one step that gives a Linux device the file view, for `meshwit up` and `meshwit doctor` alike."""

import contextlib
import os
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.launcher_client import APPARMOR, NO_FUSE, NO_NAMESPACES, PROFILED_ENV, is_restricted

PROFILE_FILE: Final = "/etc/apparmor.d/meshwit-view"
_PROFILE: Final = f"abi <abi/4.0>, profile meshwit-view {PROFILED_ENV} flags=(unconfined) {{ userns, }}"
_NAMESPACE_SETTINGS: Final = {"user.max_user_namespaces": 15000, "kernel.unprivileged_userns_clone": 1}


class ViewRemedy(NamedTuple):
    """What the device's owner can do.

    Attributes:
        advice: empty if no single step is known.
        steps: the shell commands for root, if meshwit may offer to run them.
    """

    advice: str = ""
    steps: tuple[str, ...] = ()

    @property
    def command(self) -> list[str]:
        """The arguments that perform the steps."""
        return ["sudo", "sh", "-c", " && ".join(self.steps)]

    def describe(self) -> str:
        """Return one line, which ends with the command if there is one."""
        return f"{self.advice}, and restart the peer: {shlex.join(self.command)}" if self.steps else self.advice


def find_remedy(obstacle: str, root: Path = Path("/")) -> ViewRemedy:
    """Return the remedy for an obstacle of `probe_views`, on the device whose files are below `root`."""
    if obstacle not in (APPARMOR, NO_FUSE, NO_NAMESPACES) and not obstacle.startswith("mounting fails"):
        return ViewRemedy()
    # A container comes first: it sees the kernel and the AppArmor of its host, and can change neither.
    if (root / "run/.containerenv").is_file():
        return ViewRemedy("start the container with `podman run --device /dev/fuse`" if obstacle == NO_FUSE else "")
    if (root / ".dockerenv").is_file():
        options = "--device /dev/fuse --security-opt seccomp=unconfined --security-opt apparmor=unconfined"
        if is_restricted():
            options += " --cap-add SYS_ADMIN"
        return ViewRemedy(f"start the container with `docker run {options}`, which weakens its isolation")
    if _read(root / "proc/sys/kernel/osrelease").endswith("-Microsoft"):  # the kernels of WSL 2 end otherwise
        name = os.environ.get("WSL_DISTRO_NAME", "DISTRIBUTION")
        return ViewRemedy(f"convert this distribution to WSL 2, by running `wsl --set-version {name} 2` in Windows")
    if obstacle == APPARMOR:
        steps = (
            f"install -D /usr/bin/env {PROFILED_ENV}",
            f'echo "{_PROFILE}" > {PROFILE_FILE}',
            f"apparmor_parser -r {PROFILE_FILE}",
        )
        return ViewRemedy(f"let all users create namespaces through {PROFILED_ENV}", steps)
    if obstacle == NO_FUSE:
        command = "sudo chmod 666 /dev/fuse" if (root / "dev/fuse").exists() else "sudo modprobe fuse"
        return ViewRemedy(f"run `{command}`, and restart the peer")
    for name, value in _NAMESPACE_SETTINGS.items():
        if obstacle == NO_NAMESPACES and _read(root / "proc/sys" / name.replace(".", "/")) == "0":
            return ViewRemedy(f"run `sudo sysctl {name}={value}`, and restart the peer")
    return ViewRemedy()


def _read(file: Path) -> str:
    with contextlib.suppress(OSError, ValueError):
        return file.read_text(encoding="utf-8").strip()
    return ""
