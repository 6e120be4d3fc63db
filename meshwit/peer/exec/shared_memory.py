"""Memory for large buffers, shared by the processes of one device: plain files, mapped by their readers.

A process writes into segments of its **own**, one buffer each, and names them to a reader by `SegmentRef`. The reader
uses the mapped file itself. When its last view is gone (a **lease** ends), it sends `SegmentsFreed`, and the owner
writes the next buffer over the segment. This is what makes it fast: a copy into existing pages runs about fifteen times
as fast as into a new file. A buffer that is already in a segment is forwarded by name, without a copy.

A new segment is filled by ``write``, never through a mapping, so that a full disk is an error and not a SIGBUS. Without
room, `place_all` leaves the buffer to the pipe. It does the same with small buffers, for which a file and a mapping
cost more than a copy. On Windows a mapping holds a handle, so the number of segments is limited too.

Files work on all systems; in ``/dev/shm`` they are memory. Safe for several threads.
"""

import contextlib
import importlib
import mmap
import os
import re
import threading
import weakref
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from meshwit.bench.cores import usable_cores
from meshwit.codec import COPIED_BYTES_MAX
from meshwit.lazy import lazy_module
from meshwit.peer.exec.messages import Later, Place, SegmentRef
from meshwit.pycall.pickling.array_buffers import register_memory
from meshwit.system import SYSTEM, private_mappings
from meshwit.system.disks.descriptors import open_descriptor

_NAME: Final = re.compile(r"\w+-\d+\.seg")
_SPARE_RATIO_MAX: Final = 2
"""A spare segment can hold a buffer if it is at most this many times as large."""
_FILLED_BYTES: Final = 1024 * 1024
"""Bytes filled per loop iteration."""
_SEGMENT_BYTES_MIN: Final = 256 * 1024
shutil = lazy_module("shutil")

_LARGE_BYTES: Final = 32 * 1024 * 1024
"""The system takes some 10 ms to free the pages of such a file."""


def segments_max() -> int:
    """Number of segments that a process can map per side: a quarter of its file descriptors, at most 256."""
    return max(4, min(256, SYSTEM.open_files_max() // 4))


class SegmentError(ValueError):
    """A reference to a segment that does not exist, or beyond its end."""


class _Own:
    """A segment of this process. ``holds`` counts its readers by name, and leases of this process under ''. An
    ``abandoned`` segment is not written again, nor is one that is released while it ``is_unfilled``."""

    __slots__ = ("abandoned", "holds", "is_unfilled", "map", "name", "size")

    def __init__(self, name: str, size: int) -> None:
        self.name = name
        self.size = size
        self.map: mmap.mmap | None = None
        self.holds: Counter[str] = Counter()
        self.abandoned = self.is_unfilled = False


class _Lease:
    """Views of a segment in this process."""

    __slots__ = ("address", "linked", "name", "offset", "reference", "sender", "size")

    def __init__(self, ref: SegmentRef, sender: str, address: int) -> None:
        self.name = ref.name
        self.offset = ref.offset
        self.size = ref.size
        self.sender = sender
        self.address = address
        self.linked = True  # the file exists: its owner lives, and keeps it for us
        self.reference: Any = None


class Segments:
    """The segments of one process, and its views of segments of others."""

    def __init__(self, directory: Path, name: str, bytes_max: int, count_max: int) -> None:
        """Use this directory. Our files begin with ``name``; there are at most ``count_max``, with ``bytes_max`` bytes
        in all."""
        self._files = SegmentFiles(directory)
        self._name = name
        self._bytes_max = bytes_max
        self._count_max = count_max
        self._bytes = 0
        self._serial = 0
        self._lock = threading.Lock()
        self._own: dict[str, _Own] = {}
        self._spare: deque[_Own] = deque()
        self._maps: dict[str, mmap.mmap] = {}
        self._leases: dict[int, _Lease] = {}
        self._held_count = self._held_bytes = 0
        self._ended: deque[_Lease] = deque()  # filled by the garbage collector at any moment, without the lock
        self._dropped: defaultdict[str, list[str]] = defaultdict(list)
        self._lent: defaultdict[tuple[str, str], list[object]] = defaultdict(list)
        self._orphans: set[str] = set()
        register_memory(self)

    # Writing

    def place_all(
        self, buffers: Sequence[memoryview], reader: str, later: Later | None = None
    ) -> tuple[list[Place], list[memoryview]]:
        """Put buffers where ``reader`` can map them; returns their places, and the buffers that must be sent inline.

        ``later`` takes copies that would take long, as iterators. The reader must not look before they have run out.
        """
        if later is not None and sum(each.nbytes for each in buffers) <= COPIED_BYTES_MAX:
            later = None
        places: list[Place] = []
        inline: list[memoryview] = []
        for buffer in buffers:
            with self._lock:
                place = self._forward_buffer(buffer, reader)
                if place is None and buffer.nbytes >= _SEGMENT_BYTES_MIN:
                    place = (later and self._reserve(buffer, reader, later)) or self._write(buffer, reader)
            if place is None:
                places.append(buffer.nbytes)
                inline.append(buffer)
            else:
                places.append(place)
        return places, inline

    def spare_room(self, size: int) -> memoryview | None:
        """A spare segment to fill, if one fits. `place_all` forwards the filled buffer without a copy."""
        with self._lock:
            self._collect()
            own = self._take_spare(size)
            if own is None:
                return None
            try:
                return self._lease(self._own_map(own), SegmentRef(own.name, 0, size), "")
            except OSError, ValueError:
                self._discard(own)
                return None

    def share(self, places: Sequence[Place], reader: str) -> None:
        """Allow one more reader for buffers that `place_all` has placed."""
        with self._lock:
            for place in places:
                if isinstance(place, SegmentRef) and place.name in self._own:
                    self._own[place.name].holds[reader] += 1
                elif isinstance(place, SegmentRef):
                    self._lent[place.name, reader].append(None)

    def freed(self, names: Iterable[str], reader: str) -> None:
        """``reader`` has released these segments, once for each time that a name is listed."""
        with self._lock:
            for name in names:
                lent = self._lent.get((name, reader))
                if lent:
                    lent.pop()
                    if not lent:
                        del self._lent[name, reader]
                        self._unlink_orphan(name)
                elif name in self._own and self._own[name].holds[reader] > 0:
                    self._release(self._own[name], reader)

    def release_reader(self, reader: str) -> None:
        """Release all that this reader holds; a reader need not be a process."""
        with self._lock:
            self._release_holds(reader)
            self._unlink_orphans()

    def abandon(self, reader: str) -> None:
        """Stop reusing segments that this reader may still use without saying when it stops."""
        with self._lock:
            for own in list(self._own.values()):
                if own.holds.pop(reader, 0):
                    own.abandoned = True
                    self._recycle_if_unused(own)

    def gone(self, process: str) -> None:
        """A process has ended: release all that it holds, and remove its files as soon as nobody needs them."""
        with self._lock:
            self._release_holds(process)
            self._dropped.pop(process, None)
            prefix = f"{process}-"
            for name in [name for name in self._maps if name.startswith(prefix)]:
                del self._maps[name]
            for lease in list(self._leases.values()):
                lease.linked = lease.linked and not lease.name.startswith(prefix)
            self._orphans.update(self._files.names(f"{prefix}*.seg"))
            self._unlink_orphans()

    def trim(self) -> None:
        """Release memory that is kept only for speed."""
        with self._lock:
            self._collect()
            while self._spare:
                self._discard(self._spare.popleft())
            self._maps.clear()

    def close(self) -> None:
        """Remove our files; existing views stay valid."""
        with self._lock:
            for own in list(self._own.values()):
                self._discard(own)
            self._maps.clear()

    # Reading

    def view(self, ref: SegmentRef, sender: str) -> memoryview:
        """Return the bytes, read-only; ``sender`` is notified when the last view is gone.

        Raises:
            SegmentError: there is no such segment, or it is too small.
        """
        with self._lock:
            own = self._own.get(ref.name)
            try:
                mapped = self._map(ref.name) if own is None else self._own_map(own)
            except (OSError, ValueError) as error:
                raise SegmentError(f"segment {ref.name!r} cannot be read: {error}") from error
            if ref.offset < 0 or ref.size <= 0 or ref.offset + ref.size > len(mapped):
                raise SegmentError(f"segment {ref.name!r} of {len(mapped)} bytes has no {ref.size} at {ref.offset}")
            return self._lease(mapped, ref, sender).toreadonly()

    @property
    def folder(self) -> Path:
        """The folder of all segments."""
        return self._files.directory

    def map_privately(self, buffer: memoryview) -> memoryview | None:
        """A writable, copy-on-write view of a buffer that is in a segment; None if it must be copied instead."""
        with self._lock:
            found = self._find_lease(buffer)
        if found is None:
            return None
        ref, exporter = found
        owner = str(self._files.directory / ref.name.rpartition("-")[0])
        if not self._may_keep(owner, ref.size):
            return None
        mapping = private_mappings.map_file(self._files.directory / ref.name, owner=owner, lease=exporter)
        return None if mapping is None else memoryview(mapping)[ref.offset : ref.offset + ref.size]

    def locate(self, buffer: memoryview) -> tuple[Path, int] | None:
        """The file of a buffer that is in a segment, and its offset there."""
        with self._lock:
            found = self._find_lease(buffer)
        return None if found is None else (self._files.directory / found[0].name, found[0].offset)

    @property
    def held(self) -> tuple[int, int]:
        """Number of views, and their bytes."""
        with self._lock:
            self._collect()
            return self._held_count, self._held_bytes

    def take_dropped(self, sender: str) -> list[str]:
        """Return the segments to report as freed to ``sender``."""
        if not self._ended and sender not in self._dropped:
            return []
        with self._lock:
            self._collect()
            return self._dropped.pop(sender, [])

    # Internals

    def _may_keep(self, owner: str, size: int) -> bool:
        """User code keeps a mapping for as long as it likes, so half of every limit is reserved for transfers."""
        kept = private_mappings.list_mappings()
        of_owner = [len(mapping) for mapping in kept if mapping.owner == owner]
        if 2 * max(len(kept), self._cores * len(of_owner)) >= segments_max():
            return False
        try:
            room = min(self._bytes_max, self._files.free_bytes())
        except OSError:
            return False
        return 2 * (size + max(sum(map(len, kept)), self._cores * sum(of_owner))) <= room

    @cached_property
    def _cores(self) -> int:
        """The limits are divided among about this many worker processes."""
        return usable_cores()

    def _lease(self, mapped: mmap.mmap, ref: SegmentRef, sender: str) -> memoryview:
        ctypes = importlib.import_module("ctypes")
        exporter = (ctypes.c_char * ref.size).from_buffer(mapped, ref.offset)
        lease = _Lease(ref, sender, ctypes.addressof(exporter))
        key = id(exporter)
        lease.reference = weakref.ref(exporter, lambda _: self._end(key))
        self._leases[key] = lease
        self._held_count += 1
        self._held_bytes += ref.size
        if ref.name in self._own:
            self._own[ref.name].holds[""] += 1
        return memoryview(exporter).cast("B")

    def _release_holds(self, reader: str) -> None:
        for own in list(self._own.values()):
            if own.holds.pop(reader, 0):
                self._recycle_if_unused(own)
        for key in [key for key in self._lent if key[1] == reader]:
            del self._lent[key]

    def _unlink_orphans(self) -> None:
        for name in list(self._orphans):
            self._unlink_orphan(name)

    def _end(self, key: int) -> None:
        self._ended.append(self._leases.pop(key))

    def _collect(self) -> None:
        while self._ended:
            lease = self._ended.popleft()
            self._held_count -= 1
            self._held_bytes -= lease.size
            if lease.sender:
                self._dropped[lease.sender].append(lease.name)
            own = self._own.get(lease.name)
            if own is not None:
                self._release(own, "")

    def _release(self, own: _Own, reader: str) -> None:
        own.holds[reader] -= 1
        if own.holds[reader] <= 0:
            del own.holds[reader]
            self._recycle_if_unused(own)

    def _recycle_if_unused(self, own: _Own) -> None:
        if own.holds:
            return
        if own.abandoned or own.is_unfilled:
            self._discard(own)
        else:
            self._spare.append(own)

    def _forward_buffer(self, buffer: memoryview, reader: str) -> SegmentRef | None:
        """Forward a buffer that is (part of) a segment: name the segment again, and keep it until the reader has freed
        it."""
        if (found := self._find_lease(buffer)) is None:
            return None
        ref, exporter = found
        if (own := self._own.get(ref.name)) is None:
            self._lent[ref.name, reader].append(exporter)
        else:
            own.holds[reader] += 1
        return ref

    def _find_lease(self, buffer: memoryview) -> tuple[SegmentRef, object] | None:
        """The place of a buffer in a segment, and the object whose end releases the segment."""
        if not self._leases:
            return None
        base: Any = buffer.obj
        lease = self._leases.get(id(base))
        if lease is not None and buffer.nbytes == lease.size:
            start = 0  # as it came, undecoded
        else:
            interface = getattr(base, "__array_interface__", None)
            if interface is None:
                return None
            for _ in range(16):
                base = base.obj if isinstance(base, memoryview) else getattr(base, "base", None)
                lease = self._leases.get(id(base))
                if lease is not None:
                    break
            else:
                return None
            start = interface["data"][0] - lease.address
        if start < 0 or start + buffer.nbytes > lease.size or not lease.linked:
            return None
        return SegmentRef(lease.name, lease.offset + start, buffer.nbytes), base

    def _write(self, buffer: memoryview, reader: str) -> SegmentRef | None:
        self._collect()
        size = buffer.nbytes
        own = self._take_spare(size)
        try:
            if own is None:
                own = self._make(buffer, size)
            else:
                self._own_map(own)[:size] = buffer
        except OSError, ValueError:
            if own is not None:
                self._discard(own)
            return None
        if own is None:
            return None
        own.holds[reader] += 1
        return SegmentRef(own.name, 0, size)

    def _reserve(self, buffer: memoryview, reader: str, later: Later) -> SegmentRef | None:
        """None if room is short: only a write at once can leave the buffer to the pipe."""
        self._collect()
        size = buffer.nbytes
        own = spare = self._take_spare(size)
        with contextlib.suppress(OSError):
            if own is None and self._files.free_bytes() > 2 * (self._bytes + size):
                own = self._make(buffer[:0], size)
        if own is None:
            return None
        own.holds[reader] += 1
        own.is_unfilled = True
        later(self._fill(own, buffer, is_new=spare is None))
        return SegmentRef(own.name, 0, size)

    def _fill(self, own: _Own, buffer: memoryview, *, is_new: bool) -> Iterator[None]:
        try:
            for at in range(0, buffer.nbytes, _FILLED_BYTES):
                if own.name not in self._own:
                    return
                part = buffer[at : at + _FILLED_BYTES]
                if is_new:
                    self._files.write(own.name, at, part)
                else:
                    self._own_map(own)[at : at + part.nbytes] = part
                yield
        except OSError, ValueError:
            self._files.remove(own.name)  # its readers fail, rather than read a part
        else:
            own.is_unfilled = False

    def _take_spare(self, size: int) -> _Own | None:
        best: _Own | None = None
        for own in self._spare:
            if size <= own.size <= size * _SPARE_RATIO_MAX and (best is None or own.size < best.size):
                best = own
                if own.size == size:
                    break
        if best is None:
            return None
        self._spare.remove(best)
        if self._files.exists(best.name):
            return best
        self._discard(best)  # removed behind our back
        return None

    def _make(self, buffer: memoryview, size: int) -> _Own | None:
        """A new segment that begins with the buffer."""
        while self._bytes + size > self._bytes_max or len(self._own) >= self._count_max:
            if not self._spare:
                return None
            self._discard(self._spare.popleft())
        self._serial += 1
        own = _Own(f"{self._name}-{self._serial}.seg", size)
        self._files.create(own.name, buffer)
        self._own[own.name] = own
        self._bytes += size
        return own

    def _discard(self, own: _Own) -> None:
        del self._own[own.name]
        self._bytes -= own.size
        own.map = None
        self._files.remove(own.name)

    def _unlink_orphan(self, name: str) -> None:
        if name in self._orphans and not any(key[0] == name for key in self._lent):
            self._orphans.discard(name)
            self._maps.pop(name, None)
            self._files.remove(name)

    def _own_map(self, own: _Own) -> mmap.mmap:
        if own.map is None:
            own.map = self._files.mapped(own.name)
        return own.map

    def _map(self, name: str) -> mmap.mmap:
        mapped = self._maps.pop(name, None)
        if mapped is None:
            if _NAME.fullmatch(name) is None:
                raise SegmentError(f"no segment is called {name!r}")
            mapped = self._files.mapped(name)
            # Owners discard segments without notice; mappings beyond our limit are most likely of such segments.
            total = sum(map(len, self._maps.values()))
            while self._maps and (total + len(mapped) > self._bytes_max or len(self._maps) > self._count_max):
                total -= len(self._maps.pop(next(iter(self._maps))))
        self._maps[name] = mapped  # moved to the end: the first is the least recently used
        return mapped


class SegmentFiles:
    """The files of one folder, by their names."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._unremoved: set[str] = set()

    def names(self, pattern: str) -> list[str]:
        """The files that match a pattern."""
        try:
            return [path.name for path in self.directory.glob(pattern)]
        except OSError:
            return []

    def exists(self, name: str) -> bool:
        """True if a file is there."""
        return os.path.exists(self.directory / name)

    def free_bytes(self) -> int:
        """Free space in bytes. Raises OSError."""
        return int(shutil.disk_usage(self.directory).free)

    def create(self, name: str, data: memoryview) -> None:
        """Create an owner-only file. Raises OSError, leaving no file behind."""
        (self.directory / name).touch(0o600, exist_ok=False)
        try:
            self.write(name, 0, data)
        except OSError:
            self.remove(name)
            raise

    def write(self, name: str, at: int, data: memoryview) -> None:
        """Write into a file. Raises OSError."""
        with (self.directory / name).open("r+b") as file:
            file.seek(at)
            file.write(data)

    def mapped(self, name: str) -> mmap.mmap:
        """Map a file. Raises OSError, or ValueError if it is empty."""
        with (self.directory / name).open("r+b") as file:
            return mmap.mmap(file.fileno(), 0, **SYSTEM.file_mapping_options)

    def remove(self, name: str) -> None:
        """Remove a file. Windows refuses while another process maps it; then a later call does it."""
        self._unremoved.add(name)
        for one in list(self._unremoved):
            with contextlib.suppress(OSError):
                _unlink(self.directory / one)
                self._unremoved.discard(one)


def _unlink(path: Path) -> None:
    """The pages of a large file are freed by the thread that closes it last."""
    last = None
    with contextlib.suppress(OSError):
        if SYSTEM.can_remove_open_files and path.stat().st_size > _LARGE_BYTES:
            last = open_descriptor(path, os.O_RDONLY)
    try:
        path.unlink(missing_ok=True)
    finally:
        if last is not None:
            try:
                threading.Thread(target=os.close, args=(last,), daemon=True).start()
            except RuntimeError:  # interpreter shutdown
                os.close(last)
