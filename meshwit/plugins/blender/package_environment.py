"""The environment of Blender's Python package, `bpy`. Each release of it runs on only one version of Python.

It is stored inside meshwit's own environment, so that it is shared and removed like a package of that, but outside the
files that an update replaces. If that is read-only, it is in the user's cache. It is complete once it has a manifest.
"""

import asyncio
import contextlib
import errno
import os
import shutil
import subprocess
import sysconfig
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO, Final

import msgspec

from meshwit.environments.descriptions import BuildError
from meshwit.environments.installer import DISK_FULL, POLL_S, create_venv, run_uv
from meshwit.files.atomic_write import open_atomically
from meshwit.system import SYSTEM

VERSION: Final = "5.3"
PYTHON: Final = "3.13"
"""The one that this version is built for."""
BUILD_S_MAX: Final = 3600.0
_MANIFEST: Final = "meshwit-bpy.json"
_DESCRIBE: Final = (
    "import importlib.util, json, sys; "
    "print(json.dumps({'module': importlib.util.find_spec('bpy').origin, 'base_prefix': sys.base_prefix}))"
)


class PackageEnvironment(msgspec.Struct, frozen=True):
    """A manifest.

    Attributes:
        module: the file of `bpy`.
        base_prefix: the folder of the Python that it was made from.
    """

    folder: str
    module: str
    base_prefix: str

    @property
    def python(self) -> str:
        """Its interpreter."""
        return os.path.join(self.folder, SYSTEM.venv_python)


def find_environment() -> PackageEnvironment | None:
    """The complete environment, unless it was moved or has lost its Python. Starts nothing."""
    for store in _list_stores():
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            found = msgspec.json.decode((store / VERSION / _MANIFEST).read_bytes(), type=PackageEnvironment)
            if found.folder == str(store / VERSION) and os.path.exists(found.python) and os.path.exists(found.module):
                return found
    return None


def build_environment(report: Callable[[str], None]) -> None:
    """Build the environment, or wait for the process that does. Raises BuildError."""
    try:
        store, lock = _open_store()
        with lock:
            _wait_for(lock, report)
            if find_environment() is None:
                report(f"installing Blender {VERSION} as a Python package in {store}; it takes about 1 GB")
                _replace_environments(store)
    except TimeoutError, subprocess.TimeoutExpired:
        raise BuildError(f"it took more than {BUILD_S_MAX / 60:.0f} minutes") from None
    except (OSError, subprocess.CalledProcessError) as reason:
        raise BuildError(DISK_FULL if getattr(reason, "errno", 0) == errno.ENOSPC else str(reason)) from None


def _list_stores() -> tuple[Path, Path]:
    return Path(sysconfig.get_path("data"), "share", "meshwit", "bpy"), SYSTEM.cache_folder().absolute() / "bpy"


def _open_store() -> tuple[Path, IO[bytes]]:
    """The first store that this user can write to, and its lock file. Raises OSError."""
    shared, own = _list_stores()
    try:
        return shared, _open_lock(shared)
    except OSError:
        return own, _open_lock(own)


def _open_lock(store: Path) -> IO[bytes]:
    store.mkdir(parents=True, exist_ok=True)
    return (store / "lock").open("ab")


def _wait_for(lock: IO[bytes], report: Callable[[str], None]) -> None:
    if SYSTEM.try_lock(lock.fileno()):
        return
    report("waiting for another process, which installs Blender")
    deadline = time.monotonic() + BUILD_S_MAX
    while not SYSTEM.try_lock(lock.fileno()):
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(POLL_S)


def _replace_environments(store: Path) -> None:
    folder, scratch = store / VERSION, store / "scratch"
    with contextlib.suppress(FileNotFoundError):
        (folder / _MANIFEST).unlink()
    for leftover in (folder, scratch):
        shutil.rmtree(leftover, ignore_errors=True)
    try:
        scratch.mkdir(exist_ok=True)
        asyncio.run(_install(folder, scratch))
        command = [str(folder / SYSTEM.venv_python), "-I", "-c", _DESCRIBE]
        described = subprocess.check_output(command, stdin=subprocess.DEVNULL, timeout=BUILD_S_MAX)
        with open_atomically(folder / _MANIFEST) as file:
            file.write(msgspec.json.encode(PackageEnvironment(str(folder), **msgspec.json.decode(described))))
        (folder / _MANIFEST).chmod(folder.stat().st_mode & 0o666)  # for all who can read the environment
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    for other_version in set(filter(Path.is_dir, store.iterdir())) - {folder}:
        shutil.rmtree(other_version, ignore_errors=True)


async def _install(folder: Path, scratch: Path) -> None:
    async with asyncio.timeout(BUILD_S_MAX):
        await create_venv(scratch, PYTHON, folder)
        python = folder / SYSTEM.venv_python
        # A sandbox cannot write bytecode, and would compile Blender's scripts at each start.
        options = f"--python={python}", "--only-binary=:all:", "--compile-bytecode"
        await run_uv(scratch, "pip", "install", *options, f"bpy=={VERSION}.*")
