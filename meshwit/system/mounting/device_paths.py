"""What a view takes from the Linux device that it is on: kernel interfaces, services, GPU drivers and the processor."""

import contextlib
import glob
import os
import re
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Final, NamedTuple

from meshwit.system import known_tools

KERNEL_FOLDERS: Final = known_tools.KERNEL_INTERFACES.entries
SHARED_MEMORY: Final = b"/dev/shm"
SYSTEM_FOLDERS: Final = known_tools.SYSTEM_SOFTWARE.entries
DRIVER_FOLDER: Final = b"/.meshwit-drivers"
SNAP_LAUNCHER: Final = b"/usr/bin/snap"
WSL_DRIVERS: Final = b"/usr/lib/wsl"
"""The libraries in its `lib` load the actual driver from Windows' driver store, which is mounted beside that."""
_DRIVER_LIBRARY_FOLDERS: Final = (WSL_DRIVERS + b"/lib", b"/run/opengl-driver/lib")
"""WSL and NixOS keep drivers here, where `ldconfig` may not know them."""
_INSTRUCTION_SET: Final = re.compile(
    r"avx|amx|ss?se|fma|f16c|bmi|abm|adx|movbe|popcnt|aes|vaes|sha|gfni|v?pclmul|rd(rand|seed)|xop|"
    r"asimd|sve|sme|fp|atomics|crc|pmull|bf16|i8mm|i?lrcpc|rv"
)


class DevicePaths(NamedTuple):
    """What a view takes from the device instead of from the caller.

    Attributes:
        bound: the path on the device, by the path in the view.
        hidden: the caller's paths that are absent, unless they are bound.
        withheld: further such paths, which may lead through the caller's symbolic links.
        generated: the contents of read-only files that take the place of the caller's.
    """

    bound: dict[bytes, bytes]
    hidden: tuple[bytes, ...] = ()
    withheld: tuple[bytes, ...] = ()
    generated: Mapping[bytes, bytes] = {}

    def add_drivers(self, variables: Mapping[str, str]) -> dict[str, str]:
        """The variables with which programs find this device's GPU drivers before the caller's."""
        folder = os.fsdecode(DRIVER_FOLDER)
        names = ("PATH", "LD_LIBRARY_PATH") if any(path.startswith(DRIVER_FOLDER) for path in self.bound) else ()
        return {**variables, **{name: ":".join(filter(None, (folder, variables.get(name)))) for name in names}}

    def including(self, paths: Iterable[bytes]) -> DevicePaths:
        """Return a copy that also shows these paths of this device."""
        return self._replace(bound=self.bound | {path: path for path in paths})

    def replacing(self, sources: Mapping[bytes, bytes]) -> DevicePaths:
        """Show a path of this device at each of these paths of the caller, or nothing if this device lacks it."""
        present = {path: source for path, source in sources.items() if os.path.exists(source)}
        absent = (path for path in sources if path not in present)
        return self._replace(bound=self.bound | present, withheld=(*self.withheld, *absent))


def list_device_paths(user: int, *, is_home: bool) -> DevicePaths:
    """The paths for a caller with this user id, on its own device or on another one."""
    services = (*known_tools.LOCAL_SERVICES.expand({"UID": str(user)}), *known_tools.HARDWARE_SERVICES.entries)
    if is_home:
        return DevicePaths({path: path for path in (*KERNEL_FOLDERS, *services) if os.path.exists(path)})
    rows = known_tools.NETWORK_SETTINGS, known_tools.HARDWARE_SERVICES, known_tools.DRIVER_FILES
    found = (path for row in rows for pattern in row.entries for path in glob.glob(pattern))
    bound = {path: path for path in (*KERNEL_FOLDERS, *found) if os.path.exists(path)}
    return DevicePaths(bound | {DRIVER_FOLDER + b"/" + name: file for name, file in _list_drivers()}, services)


@cache
def list_instruction_sets() -> frozenset[str]:
    """The extensions of this device's processor, among other features."""
    with contextlib.suppress(OSError), open("/proc/cpuinfo", encoding="ascii", errors="replace") as file:
        line = next((line for line in file if line.startswith(("flags", "Features", "isa"))), "")
        return frozenset(filter(_INSTRUCTION_SET.match, line.partition(":")[2].split()))
    return frozenset()


@cache
def _list_drivers() -> list[tuple[bytes, bytes]]:
    found: dict[bytes, bytes] = {}
    for file in _list_libraries():
        if known_tools.DRIVER_LIBRARIES.matches(name := os.path.basename(file)) and _has_own_word_size(file):
            found.setdefault(name, file)
    search_path = ":".join([*os.get_exec_path(), *map(os.fsdecode, _DRIVER_LIBRARY_FOLDERS)])
    if found and (tool := shutil.which("nvidia-smi", path=search_path)):
        found[b"nvidia-smi"] = os.fsencode(tool)
    return list(found.items())


def _list_libraries() -> Iterator[bytes]:
    """Yield the libraries that may be drivers, in the order in which the dynamic loader searches."""
    chosen = os.fsencode(os.environ.get("LD_LIBRARY_PATH", "")).split(b":")
    for folder in filter(None, (*chosen, *_DRIVER_LIBRARY_FOLDERS)):
        yield from glob.glob(os.path.join(glob.escape(os.path.abspath(folder)), b"lib*.so*"))
    if os.path.exists("/dev/nvidiactl") or os.path.exists("/dev/dxg"):
        with contextlib.suppress(OSError):
            listing = subprocess.run([shutil.which("ldconfig") or "/sbin/ldconfig", "-p"], capture_output=True)
            yield from re.findall(rb"=> (/.*)", listing.stdout)


def _has_own_word_size(file: bytes) -> bool:
    with contextlib.suppress(OSError), open(file, "rb") as library, open("/proc/self/exe", "rb") as own:
        # The fifth byte of an ELF file says whether it has 32 or 64 bits, and drivers often come in both.
        return library.read(5) == own.read(5)
    return False
