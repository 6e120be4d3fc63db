"""Identify the build of a controller package by the contents of its files. Adapter.

Two installations have the same build if the same names have the same contents. What installers and systems add does not
count: metadata, bytecode, commands, and the line ends of text files. Native code differs between the wheels of one
release, so it is compared only among installations for the same platform.
"""

import contextlib
import csv
import hashlib
import os
import platform
import re
import stat
from collections.abc import Collection, Iterable, Iterator, Sequence
from importlib import metadata, util
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.atomic_write import write_cache
from meshwit.system import SYSTEM

LARGE_BYTES: Final = 1 << 20
"""The digests of a larger package are stored, and a larger file is not read again to see whether a write changed it."""
_TEXT_SAMPLE_BYTES: Final = 8000
"""As in Git, which converts the line ends: a file is text if these first bytes hold no zero."""
_IGNORED: Final = re.compile(
    r"^(bin|Scripts|[Ii]nclude|[^/]*\.(dist|egg)-info)/|^[^/]*\.pth$"
    r"|(^|/)(__pycache__|\.git\w*|\.\w+_cache|\.ipynb_checkpoints|\.DS_Store|Thumbs\.db)(/|$)"
    r"|(^|/)([^/]*~|\.[^/]*\.sw.|\.?#[^/]*)$"
)
"""What installers, Python, version control, file managers and editors put beside the files of a package."""
_WHEEL_DATA: Final = re.compile(r"[^/]*-[^/]*\.data/(\w+)/")
_INSTALLED_FOLDERS: Final = {"scripts": "bin/", "headers": "include/"}
"""Where an installer puts those parts of a wheel's `.data` folder. The others lose their prefix."""
_NATIVE_NAME: Final = re.compile(r"\.(so(\.\d+)*|pyd|pyc|dll|dylib|exe|lib|pdb)$|\.(dy)?libs/")
_PYTHON_TAG: Final = re.compile(r"\.(cpython-|cp|pypy)\d+t?-")
"""Tells apart the extension modules of editable installations, whose wheels need not name a platform."""
_NATIVE_STARTS: Final = (b"\x7fELF", b"MZ\x90", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe", b"!<arch>\n")


class PackageFile(msgspec.Struct, frozen=True, array_like=True):
    """A file of a package, as it was read. Its `name` is the same on all devices, and its `path` is not."""

    name: str
    path: str
    size: int
    modified_ns: int
    digest: str
    is_native: bool

    @property
    def is_code(self) -> bool:
        """Whether a process may import it."""
        return self.is_native or self.name.endswith(".py")

    def has_changed(self) -> bool:
        """True if the file is gone, or has other contents now."""
        try:
            status = os.stat(self.path)
            if (status.st_size, status.st_mtime_ns) == (self.size, self.modified_ns):
                return False
            return status.st_size > LARGE_BYTES or _read_file(self.name, self.path, status).digest != self.digest
        except OSError:
            return True


def read_contents(
    distribution: metadata.Distribution, packages: Collection[str], *, is_temporary: bool = False
) -> tuple[PackageFile, ...]:
    """The readable files of a distribution whose controllers are in these import packages, in the order of names."""
    paths = dict(_list_recorded(distribution))
    tops = {name.partition("/")[0].partition(".")[0] for name in paths if not _IGNORED.search(name)}
    if not tops.issuperset(packages) or _is_editable(distribution):
        declared = (distribution.read_text("top_level.txt") or "").split()
        paths = {name: path for package in {*packages, *declared} for name, path in _list_importable(package)}
    found = []
    for name, path in sorted(paths.items()):
        with contextlib.suppress(OSError):
            if not _IGNORED.search(name) and stat.S_ISREG((status := os.stat(path)).st_mode):
                found.append((name, path, status))
    cache = None
    if not is_temporary and sum(status.st_size for *_, status in found) > LARGE_BYTES:
        cache = SYSTEM.cache_folder() / "controllers" / _digest([distribution.name, str(distribution.locate_file(""))])
    stored = _load_digests(cache) if cache else []
    known = {(each.name, each.path, each.size, each.modified_ns): each for each in stored}
    contents = []
    for name, path, status in found:
        with contextlib.suppress(OSError):
            contents.append(
                known.get((name, path, status.st_size, status.st_mtime_ns)) or _read_file(name, path, status)
            )
    if cache and contents != stored:
        write_cache(cache, msgspec.msgpack.encode(contents))
    return tuple(contents)


def name_build(distribution: metadata.Distribution, contents: Sequence[PackageFile]) -> str:
    """The digest of the portable files, followed by those of the platform and the native files if there are any."""
    portable = _digest(f"{each.name} {each.digest}" for each in contents if not each.is_native)
    native = [each for each in contents if each.is_native]
    if not native:
        return portable
    tags = sorted(re.findall(r"^Tag: *(\S+)", distribution.read_text("WHEEL") or "", re.MULTILINE))
    pythons = sorted({found[0] for each in native if (found := _PYTHON_TAG.search(each.name))})
    target = _digest([SYSTEM.name, platform.machine(), *tags, *pythons])
    return f"{portable}-{target}-{_digest(each.name + each.digest for each in native)}"


def builds_differ(one: str, other: str) -> bool:
    """True if two builds are known to differ. An unknown one is empty."""
    ours, theirs = one.split("-"), other.split("-")
    return bool(one and other) and (ours[0] != theirs[0] or (ours[1:2] == theirs[1:2] and ours != theirs))


def find_editable(name: str) -> metadata.Distribution | None:
    """The distribution of this name, if it is installed and editable."""
    found = next(iter(metadata.distributions(name=name)), None)
    return found if found is not None and _is_editable(found) else None


def _is_editable(distribution: metadata.Distribution) -> bool:
    return bool(re.search(r'"editable":\s*true', distribution.read_text("direct_url.json") or ""))


def _list_recorded(distribution: metadata.Distribution) -> Iterator[tuple[str, str]]:
    """The names and paths of the files that the installer has listed. Shared data is named from the prefix."""
    for row in csv.reader((distribution.read_text("RECORD") or "").splitlines()):
        if row:
            name = row[0].replace("\\", "/")
            if found := _WHEEL_DATA.match(name):
                name = _INSTALLED_FOLDERS.get(found[1], "") + name[found.end() :]
            yield re.sub(r"^(\.\./)+", "", name), str(distribution.locate_file(row[0]))


def _list_importable(package: str) -> Iterator[tuple[str, str]]:
    """The names and paths of the files where a top-level package or module is found, without importing it."""
    try:
        spec = util.find_spec(package) if package.isidentifier() else None
    except ImportError, ValueError:
        return
    if spec is not None and spec.submodule_search_locations is None and spec.origin:
        yield os.path.basename(spec.origin), spec.origin
    for root in (spec and spec.submodule_search_locations) or ():
        for folder, folders, files in os.walk(root):
            folders[:] = [each for each in folders if not _IGNORED.search(f"{package}/{each}/")]
            prefix = Path(package, os.path.relpath(folder, root)).as_posix()
            # MessagePack cannot hold a name that is not Unicode, and a wheel cannot either.
            yield from (
                (f"{prefix}/{each}", os.path.join(folder, each)) for each in files if (prefix + each).isprintable()
            )


def _read_file(name: str, path: str, status: os.stat_result) -> PackageFile:
    digest = hashlib.sha256()
    with open(path, "rb") as file:
        chunk = start = file.read(_TEXT_SAMPLE_BYTES)
        is_text, carried = b"\0" not in start, b""
        while chunk:
            if is_text:  # a line end may span two chunks
                chunk, carried = (carried + chunk).replace(b"\r\n", b"\n"), b"\r" if chunk.endswith(b"\r") else b""
            digest.update(chunk.removesuffix(carried))
            chunk = file.read(LARGE_BYTES)
    digest.update(carried)
    is_native = bool(_NATIVE_NAME.search(name)) or (start.startswith(_NATIVE_STARTS) and not name.endswith(".class"))
    is_native &= not is_text  # a `.pdb` file may also describe a protein
    return PackageFile(name, path, status.st_size, status.st_mtime_ns, digest.hexdigest()[:32], is_native)


def _load_digests(cache: Path) -> list[PackageFile]:
    try:
        return msgspec.msgpack.decode(cache.read_bytes(), type=list[PackageFile])
    except OSError, msgspec.MsgspecError, UnicodeDecodeError:
        return []


def _digest(parts: Iterable[str]) -> str:
    return hashlib.sha256("\0".join(parts).encode(errors="surrogatepass")).hexdigest()[:12]
