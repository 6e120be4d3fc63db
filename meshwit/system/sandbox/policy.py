"""What a sandbox may use."""

import enum
import glob
import os
import site
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

PATHS_VARIABLE: Final = "MESHWIT_SANDBOX_PATHS"
"""Further paths that sandboxes may read, separated as in `PATH`."""
DEVICES: Final = ("/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom")
_SYSTEM: Final = """
    /bin /sbin /lib /lib32 /lib64 /libx32 /nix/store /sys/devices/system/cpu
    /usr/bin /usr/sbin /usr/lib* /usr/include /usr/share /usr/*-linux-*
    /usr/local/bin /usr/local/sbin /usr/local/lib* /usr/local/include /usr/local/share
    /etc/alternatives /etc/ld.so.* /etc/ld-musl-* /etc/localtime /etc/passwd /etc/group /etc/nsswitch.conf
    /etc/os-release /etc/mime.types /etc/fonts /etc/ImageMagick-* /etc/python3* /etc/ssl/openssl.cnf
    /etc/timezone /etc/locale.alias /etc/papersize /etc/crypto-policies /etc/perl /etc/groff /etc/octave*
    /etc/ghostscript /var/lib/ghostscript /etc/texmf /var/lib/texmf
    /etc/java*/*.cfg /etc/java*/*.properties /etc/java*/security /etc/java/*/*/conf/security /etc/java/*/*/lib
    /etc/R/Renviron /etc/R/Rprofile.site /etc/R/Makeconf /etc/R/ldpaths /etc/R/repositories
    /System/Library /System/Volumes/Preboot/Cryptexes /Library/Developer/CommandLineTools /private/var/db/timezone
    /private/var/select /opt/homebrew/bin /opt/homebrew/lib /opt/homebrew/opt /opt/homebrew/Cellar
    /usr/local/opt /usr/local/Cellar
"""
"""Installed software, and the configuration without which it does not start.

`/etc`, `/opt` and `/usr/local` as a whole may hold passwords and data, as may Java's `management` and `Renviron.site`.
"""
_OF_PYTHON: Final = ("bin", "lib", "lib64", "pyvenv.cfg", "Python", "Resources")
"""The rest of a prefix may be a project or a home folder."""


class SandboxLimits(msgspec.Struct, frozen=True):
    """Limits for all processes of one sandbox together.

    Attributes:
        memory_bytes: resident memory; 0 for no limit.
        processes: threads count too.
        time_s: for one task; enforced by whoever knows when tasks start.
    """

    memory_bytes: int = 0
    disk_bytes: int = 10 << 30
    processes: int = 256
    time_s: float = 6 * 3600.0


class Exceeded(enum.IntEnum):
    """Exit codes of the warden for the limit that ended a sandbox."""

    MEMORY = 201
    DISK = 202
    PROCESSES = 203


class SandboxPolicy(msgspec.Struct, frozen=True):
    """One sandbox.

    Attributes:
        tier: the mechanism; see `tiers`.
        folder: holds `inputs` and `scratch`; the warden removes it.
        readable: files and folders that can be read and executed.
        landlock_abi_max: use no features of later kernels.
        cpus: the only CPUs that it may use, on Linux; empty for all.
        variables: further environment variables.
    """

    tier: str
    folder: str
    readable: tuple[str, ...]
    limits: SandboxLimits
    landlock_abi_max: int = 6
    cpus: tuple[int, ...] = ()
    variables: tuple[tuple[str, str], ...] = ()

    @property
    def inputs(self) -> Path:
        """A read-only folder, which can be filled from outside at any time."""
        return Path(self.folder, "inputs")

    @property
    def scratch(self) -> Path:
        """The only writable folder. Once the command runs, no path below it can be trusted."""
        return Path(self.folder, "scratch")

    def make_folders(self) -> None:
        """Create the folders, and make meshwit importable without access to the folder around it. Raises OSError."""
        for folder in (self.inputs, self.scratch, self.scratch / "tmp", self.scratch / "home"):
            folder.mkdir()
        (self.inputs / "meshwit").symlink_to(_package())
        (self.inputs / "sitecustomize.py").symlink_to(Path(__file__).resolve().with_name("python_start.py"))

    def environment(self) -> dict[str, str]:
        """All variables inside. The owner's may hold secrets."""
        return {
            "PATH": search_path(self.readable),
            "HOME": str(self.scratch / "home"),
            "TMPDIR": str(self.scratch / "tmp"),
            "USER": "sandbox",
            "LANG": "C.UTF-8",
            "PYTHONPATH": str(self.inputs),
            "MESHWIT_IN_SANDBOX": self.tier,
            **dict(self.variables),
        }


def readable_paths() -> tuple[str, ...]:
    """The system's programs and libraries, this Python with its packages, and what the owner adds."""
    paths = [path for pattern in _SYSTEM.split() for path in sorted(glob.glob(pattern))]
    paths += [os.path.join(sys.prefix, each) for each in _OF_PYTHON] + python_paths(sys.base_prefix)
    paths += [str(_package()), *(each for each in [site.getusersitepackages()] if each in sys.path)]
    paths += filter(os.path.isabs, os.environ.get(PATHS_VARIABLE, "").split(os.pathsep))
    found: list[str] = []
    for path in sorted(filter(os.path.exists, map(os.path.normpath, paths)), key=len):
        if not is_within(path, found):
            found.append(path)
    return tuple(found)


def python_paths(base_prefix: str) -> list[str]:
    """What an interpreter needs of the folder in which it is installed."""
    prefixes = dict.fromkeys((base_prefix, os.path.realpath(base_prefix)))
    return list(filter(os.path.exists, (os.path.join(prefix, each) for prefix in prefixes for each in _OF_PYTHON)))


def search_path(readable: tuple[str, ...]) -> str:
    """This process's `PATH` without the folders that a sandbox cannot read."""
    return os.pathsep.join(each for each in os.get_exec_path() if is_within(each, readable))


def is_within(path: str | Path, folders: Iterable[str | Path]) -> bool:
    """True if a path is one of the folders or below one, without following links."""
    return any(map(Path(path).is_relative_to, folders))


def _package() -> Path:
    return Path(__file__).resolve().parents[2]
