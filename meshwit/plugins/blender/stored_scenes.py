"""Store a scene and its files as blobs on one device, and restore them on another.

Large files are separate blobs, so each is sent to a device once, however the rest of the scene changes. Caches are
sent per frame; see `frame_caches`. The rest is one archive that references them.
"""

import shutil
import tempfile
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple

import msgspec

from meshwit.blob import Blob, BlobSource
from meshwit.plugins.blender.colour_config import sent_colour_config
from meshwit.plugins.blender.frame_caches import CacheParts, numbered_cache_files, pack_caches
from meshwit.plugins.blender.inside.file_names import original_path
from meshwit.plugins.blender.scene_archive import CACHES, UsedFiles, bake_archive, copies_of, file_in, write_archive
from meshwit.plugins.blender.scene_archive import unpack_scene as unpacked_archive
from meshwit.plugins.blender.scene_types import CacheReadValue
from meshwit.plugins.blender.types import ARCHIVE_MAGIC, BLEND_MEDIA_TYPE, check_blend
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import replace_file

APART_BYTES: Final = 1 << 20
"""Size from which a file is a blob of its own."""
APART_MAX: Final = 200
"""Maximum number of separate blobs, since each task lists them all. The largest files are chosen."""


class StoredScene(NamedTuple):
    """A scene, the blobs of its large files, and those of its caches with the list of them."""

    scene: Blob
    files: list[Blob]
    caches: Sequence[Blob] = ()
    parts: CacheParts = CacheParts([], {})

    def caches_for(self, frames: Sequence[int]) -> list[list[Blob]]:
        """The blobs that each of the frames needs besides `files`."""
        by_hash = {each.hash: each for each in self.caches}
        return [[by_hash[part] for part in needed] for needed in self.parts.needed(frames)]

    def files_for_cut(self, frames: Sequence[int]) -> list[Blob]:
        """All blobs needed for split frames. Blender reads the adjacent frames for the denoiser."""
        around = sorted({frame + distance for frame in frames for distance in (-1, 0, 1)})
        return [*self.files, *{each.hash: each for caches in self.caches_for(around) for each in caches}.values()]


def store_scene(
    files: Sequence[Path],
    blobs: BlobSource,
    copies: Mapping[str, str] = MappingProxyType({}),
    reads: Sequence[CacheReadValue] = (),
    colours: str = "",
) -> StoredScene:
    """Store a scene, the first of the files, with the others, some of them from copies. Raises OSError.

    Args:
        reads: what a frame reads of the caches; none if these are to travel whole.
        colours: see `colour_config.PLACE`.
    """
    contents = {file: Path(copies.get(str(file), file)) for file in files}
    of_frames = numbered_cache_files(contents) if reads else []
    caches, parts = dict[str, Blob](), CacheParts(reads, {})
    for blob, places in pack_caches(of_frames, contents, blobs):
        caches[blob.hash] = blob
        parts.files.setdefault(blob.hash, []).extend(places)
    sizes = {file: contents[file].stat().st_size for file in set(files[1:]).difference(of_frames)}
    large = [file for file in sorted(sizes, key=lambda each: -sizes[each])[:APART_MAX] if sizes[file] >= APART_BYTES]
    apart = {file: blobs.put_file(contents[file]) for file in large}
    with tempfile.TemporaryDirectory() as folder:
        archive, empty = Path(folder) / "scene.zip", Path(folder) / "empty"
        empty.touch()
        given = {**copies, **dict.fromkeys(map(str, of_frames), str(empty))}
        listed = msgspec.json.encode(parts) if of_frames else b""
        write_archive(files, archive, given, {file: blob.hash for file, blob in apart.items()}, listed, colours)
        scene = blobs.put_file(archive, BLEND_MEDIA_TYPE, files[0].name)
    return StoredScene(scene, list(apart.values()), list(caches.values()), parts)


def store_whole(
    blend: Path,
    used: UsedFiles,
    blobs: BlobSource,
    content: Path | None = None,
    reads: Sequence[CacheReadValue] = (),
) -> StoredScene:
    """Store a scene with all files that it uses, its `content` from another file.

    Raises RuntimeError and OSError. For `reads` see `store_scene`.
    """
    content = content or blend
    if not used.changes:
        return StoredScene(blobs.put_file(content, BLEND_MEDIA_TYPE, blend.name), [])
    with tempfile.TemporaryDirectory() as folder:
        copies = copies_of(used, Path(folder))
        copies[str(blend.resolve())] = copies.pop(str(content.resolve()), str(content))
        return store_scene([blend.resolve(), *used.files], blobs, copies, reads, used.colours)


def split_caches(stored: StoredScene, blobs: BlobSource, reads: Sequence[CacheReadValue]) -> StoredScene:
    """Split a stored scene's caches by frame, as `store_scene` does. Raises OSError."""
    if not reads or not is_archive(stored.scene.path):
        return stored
    with tempfile.TemporaryDirectory() as folder:
        blend, root = unpack(stored.scene, stored.files, Path(folder).resolve())
        copies = {original_path(each, root): str(each) for each in (root / "files").rglob("*") if each.is_file()}
        if not numbered_cache_files({Path(each): Path(copy) for each, copy in copies.items()}):
            return stored
        home = original_path(blend, root)
        files = [Path(home), *map(Path, sorted(copies.keys() - {home}))]
        return store_scene(files, blobs, copies, reads, sent_colour_config(root))


def bake_scene(stored: StoredScene, scene: str, blobs: BlobSource, scratch: Path) -> Blob:
    """A scene with its simulations baked, as another archive, which needs the same files. Raises as `call_blender`."""
    archive = check_blend(stored.scene).path
    with tempfile.TemporaryDirectory(dir=scratch) as folder:
        target = Path(folder) / "baked.zip"
        if not is_archive(archive):
            write_archive([archive], target)
            archive = target
        bake_archive(archive, target, partial(_lay_out_stored, {each.hash: each.path for each in stored.files}), scene)
        return blobs.put_file(target, BLEND_MEDIA_TYPE)


def is_archive(scene: Path) -> bool:
    """True for an archive of a scene, false for a plain `.blend` file."""
    with scene.open("rb") as file:
        return file.read(len(ARCHIVE_MAGIC)) == ARCHIVE_MAGIC


def unpack(scene: Blob, files: Sequence[Blob], scratch: Path, frame: int | None = None) -> tuple[Path, Path]:
    """The `.blend` file of a scene, and the folder with all that was sent with it.

    It is named by the hash of its content, so that Blender can keep it open. Without a frame it lacks the caches that
    travel by the frame.
    """
    path = check_blend(scene).path
    if not is_archive(path):
        return path, path
    root = scratch / f"scene-{scene.hash[:32]}"
    stored = {each.hash: each.path for each in files}
    blend = unpacked_archive(path, root, partial(_lay_out_stored, stored))
    if frame is not None:
        _lay_out_caches(root, frame, stored)
    return blend, root


def _lay_out_stored(stored: Mapping[str, Path], hash: str, target: Path) -> None:
    """Put a stored file at its path in the scene."""
    if hash not in stored:
        raise ValueError(f"the scene comes without its file {target.name}")
    lay_out(stored[hash], target)


def _lay_out_caches(root: Path, frame: int, stored: Mapping[str, Path]) -> None:
    """Put the cache files that a frame reads, and any others sent with them, into an unpacked scene.

    Raises ValueError if some are missing.
    """
    index_file = root / CACHES
    if not index_file.is_file():
        return
    parts = msgspec.json.decode(index_file.read_bytes(), type=CacheParts)
    [needed] = parts.needed([frame])
    if not stored.keys() >= set(needed):
        raise ValueError(f"the scene comes without its caches of frame {frame}")
    for hash in parts.files.keys() & stored.keys():
        if (done := root / f"{CACHES}-{hash}").exists():
            continue
        with tempfile.TemporaryDirectory(dir=root) as name:
            fresh = Path(name)
            if is_archive(stored[hash]):
                shutil.unpack_archive(stored[hash], fresh, "zip")
            else:
                for path in parts.files[hash]:
                    lay_out(stored[hash], file_in(fresh, path))
            for file in [each for each in fresh.rglob("*") if each.is_file()]:
                replace_file(file, root / file.relative_to(fresh))
        done.touch()


def lay_out(content: Path, target: Path) -> None:
    """Hard-link a file to the target, or copy it if links are unsupported."""
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        SYSTEM.hard_link(content, target)
    except OSError:
        shutil.copyfile(content, target)
