"""Pack a `.blend` file with its dependencies, so that it renders the same on another device.

The archive preserves the folder tree, so relative paths still resolve, including those in linked libraries and those
of sequences and caches that Blender cannot pack. The scene's absolute paths are made relative first. Archives are
reproducible, so each is sent to a device only once.
"""

import hashlib
import json
import re
import shutil
import tempfile
import zipfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple

from meshwit.files.unpacking import unpack
from meshwit.plugins.blender.blend_file import find_strings, version_in, version_of
from meshwit.plugins.blender.colour_config import PLACE as COLOURS
from meshwit.plugins.blender.colour_config import find_colour_config, is_built_in
from meshwit.plugins.blender.inside.file_names import archive_path, caches_of, files_at, is_hidden
from meshwit.plugins.blender.installations import blender_for, call_blender, close_blender, installed_blenders
from meshwit.plugins.blender.projects import find_project

MAIN: Final = "scene"
"""Archive member holding the path of the `.blend` file."""
APART: Final = "apart"
"""Archive member listing the files sent separately, with their blob hashes."""
CACHES: Final = "caches"
"""Archive member listing the cache files sent per frame; these are empty in the archive."""
_TIME: Final = (1980, 1, 1, 0, 0, 0)
_PRESSED_MAX: Final = 1 << 20
"""Larger files are not compressed: most already are, and they are sent only once."""
SHOWN_MAX: Final = 8
BESIDE_MAX: Final = 20_000
"""Maximum files scanned below a scene's folder when no Blender is available to list its dependencies."""


class UsedFiles(NamedTuple):
    """What a scene uses, see `inside.used_files`.

    Attributes:
        absolute: the scene and libraries of which other devices get a copy, which the Blender of this device saves.
        colours: its colour configuration, see `colour_config.PLACE`.
    """

    files: list[Path]
    absolute: list[str]
    unbaked: list[str]
    colours: str

    @property
    def changes(self) -> bool:
        """True if other devices need more than the unmodified `.blend` file."""
        return bool(self.files or self.absolute or self.unbaked or self.colours)


def used_by(blend: Path, scene: str = "", *, ignore_missing: bool) -> UsedFiles:
    """The files that a scene uses, without itself.

    Raises:
        ValueError: files are missing or hidden, and that is not to be ignored; or Blender cannot open the scene.
        RuntimeError: there is no Blender here, or it failed.
    """
    used = call_blender(blend.resolve(), "used_files.used_files", scene=scene)
    if used["missing"] and not ignore_missing:
        raise ValueError(_format_missing(blend, used["missing"]))
    if used["hidden"] and not ignore_missing:
        raise hidden_files_error(blend, used["hidden"])
    colours, settings = external_settings(blend)
    return UsedFiles([*map(Path, used["files"]), *settings], used["absolute"], used["unbaked"], colours)


def external_settings(blend: Path) -> tuple[str, list[Path]]:
    """The colour configuration of a scene, and the files of that and of its project. Raises OSError and ValueError."""
    saved_by, project = version_of(blend), find_project(blend)
    local = blender_for(saved_by, installed_blenders())
    colours, files = find_colour_config(saved_by if local is None else local.version, project)
    return colours, files if project is None else [*files, project.settings_file]


def hidden_files_error(blend: Path, hidden: Sequence[str]) -> ValueError:
    """The error for files that exist but may not be sent."""
    return ValueError(
        f"{blend} uses hidden files, which are never sent: {', '.join(hidden[:SHOWN_MAX])}. "
        "Move them out of hidden folders, or pack them into the scene"
    )


def copies_of(used: UsedFiles, folder: Path) -> dict[str, str]:
    """Copies, by path, of the scene and those libraries whose paths would mean nothing on other devices."""
    copies = {file: str(folder / f"{number}.blend") for number, file in enumerate(used.absolute)}
    for file, copy in copies.items():
        call_blender(Path(file), "used_files.save_for_others", copy=copy)
    return copies


def pack_scene(blend: Path, target: Path, *, ignore_missing: bool = False) -> bool:
    """Write the archive of a scene.

    Returns:
        False if the `.blend` file is all that is needed: then nothing is written.

    Raises:
        As `used_by`, and OSError if a file cannot be read or written.
    """
    used = used_by(blend, ignore_missing=ignore_missing)
    if not used.changes:
        return False
    with tempfile.TemporaryDirectory(dir=target.parent) as folder:
        write_archive([blend.resolve(), *used.files], target, copies_of(used, Path(folder)), colours=used.colours)
    if used.unbaked:
        bake_archive(target, target, lambda hash, path: None)
    return True


def bake_archive(archive: Path, target: Path, lay_out: Callable[[str, Path], None], scene: str = "") -> None:
    """Write an archive of a scene with its simulations baked, see `unpack_scene`. Raises as `call_blender`."""
    with tempfile.TemporaryDirectory(dir=target.parent) as name:
        folder = Path(name) / "scene"
        blend = unpack_scene(archive, folder, lay_out)
        if (folder / CACHES).exists():
            raise ValueError("the caches of the scene are sent per frame: bake it first")
        call_blender(blend, "baking.bake", root=folder, scene=scene)
        close_blender()  # it may have files open
        caches = caches_of(blend).relative_to(folder.resolve()).as_posix()
        listed = json.loads((folder / APART).read_bytes())
        apart = {name: hash for name, hash in listed.items() if not name.startswith(f"{caches}/")}
        (folder / APART).write_text(json.dumps(apart))
        with zipfile.ZipFile(target, "w", zipfile.ZIP_STORED, allowZip64=True) as packed:
            for file in sorted(each for each in folder.rglob("*") if each.is_file()):
                if (place_there := file.relative_to(folder).as_posix()) not in apart:
                    add_file(packed, place_there, file)


def find_referenced_files(blend: Path) -> list[Path]:
    """Find files below a scene's folder whose names occur in it, without Blender. Raises OSError.

    A scene names one file of a sequence, or the common name of tiles; the others differ only in digits.
    """
    found = (each for each in blend.parent.rglob("*") if each != blend and each.is_file())
    shown = (each for each in found if not is_hidden(each, blend.parent))
    alike: dict[Path, list[Path]] = {}
    for file in islice(shown, BESIDE_MAX):
        alike.setdefault(file.with_name(re.sub(r"\d+", "0", file.name)), []).append(file)
    names = {each: {each.name, re.sub(r"1\d{3}", "<UDIM>", each.name)} for some in alike.values() for each in some}
    known = find_strings([blend], set().union(*names.values()))
    used = {each for some in alike.values() if any(names[one] & known for one in some) for each in some}
    return sorted(used | {*files_at(caches_of(blend))})


def write_archive(
    files: Sequence[Path],
    target: Path,
    copies: Mapping[str, str] = MappingProxyType({}),
    apart: Mapping[Path, str] = MappingProxyType({}),
    caches: bytes = b"",
    colours: str = "",
) -> None:
    """Write an archive of a scene and its files. Raises OSError.

    Args:
        files: the scene comes first.
        copies: replacements for the content of some files.
        apart: files sent separately, with their blob hashes.
        caches: the files sent per frame; see `frame_caches`.
        colours: see `colour_config.PLACE`.
    """
    with zipfile.ZipFile(target, "w", zipfile.ZIP_STORED, allowZip64=True) as archive:
        archive.writestr(zipfile.ZipInfo(MAIN, _TIME), archive_path(files[0]))
        listed = {archive_path(file): hash for file, hash in sorted(apart.items())}
        archive.writestr(zipfile.ZipInfo(APART, _TIME), json.dumps(listed))
        if caches:
            archive.writestr(zipfile.ZipInfo(CACHES, _TIME), caches, zipfile.ZIP_DEFLATED)
        if colours:
            archive.writestr(zipfile.ZipInfo(COLOURS, _TIME), colours)
        for file in sorted(set(files).difference(apart), key=archive_path):
            add_file(archive, archive_path(file), Path(copies.get(str(file), file)))


def add_file(archive: zipfile.ZipFile, name: str, content: Path) -> None:
    """Add a file reproducibly. Raises OSError."""
    entry = zipfile.ZipInfo(name, _TIME)
    if content.stat().st_size < _PRESSED_MAX:
        entry.compress_type = zipfile.ZIP_DEFLATED
    with content.open("rb") as source, archive.open(entry, "w", force_zip64=True) as member:
        shutil.copyfileobj(source, member, 1 << 20)


def _format_missing(blend: Path, missing: list[str]) -> str:
    more = f" and {len(missing) - SHOWN_MAX} more" if missing[SHOWN_MAX:] else ""
    return (
        f"{blend} uses files that are missing: {', '.join(missing[:SHOWN_MAX])}{more}. Blender shows them pink or "
        "leaves them out; to render it like that: Render.Scene(path, ignoreMissing: true)"
    )


def version_for_opening(packed: Path) -> tuple[int, int]:
    """The version of Blender that saved a scene: an archive or a `.blend` file. Raises ValueError and OSError."""
    if not zipfile.is_zipfile(packed):
        return version_of(packed)
    with zipfile.ZipFile(packed) as archive:
        name = archive.read(MAIN).decode()
        with archive.open(name) as blend:
            return version_in(blend, name)


def digest_of(files: Iterable[Path], colours: str) -> str:
    """A hash of some files and of the choice of a built-in colour configuration. Raises OSError."""
    whole = hashlib.blake2b(colours.encode() if is_built_in(colours) else b"", digest_size=32)
    for file in files:
        with file.open("rb") as content:
            whole.update(hashlib.file_digest(content, "blake2b").digest())
    return whole.hexdigest()


def unpack_scene(archive: Path, folder: Path, lay_out: Callable[[str, Path], None]) -> Path:
    """Unpack an archive once for all worker processes and return its `.blend` file.

    Args:
        lay_out: places a separately sent file, given by hash, at a path.

    Raises:
        OSError, ValueError: it cannot be unpacked.
    """

    def complete(fresh: Path) -> None:
        for name, hash in json.loads((fresh / APART).read_bytes()).items():
            lay_out(hash, file_in(fresh, name))

    if not folder.exists():
        unpack(archive, folder, complete)
    return file_in(folder, (folder / MAIN).read_text(encoding="utf-8"))


def file_in(folder: Path, name: str) -> Path:
    """The file of that name in an unpacked archive. Raises ValueError if it leads out of it."""
    target = (folder / name).resolve()
    if not target.is_relative_to(folder.resolve()):
        raise ValueError(f"the scene has a file outside of its folder: {name}")
    return target
