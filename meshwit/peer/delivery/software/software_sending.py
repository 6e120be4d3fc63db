"""Stores the software of a job for its standbys: whole packages, and the further files that it names or uses. Adapter.

Create its objects only on a device with file views.
"""

import math
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.environments.package_files import PackageFiles, list_bytecode
from meshwit.environments.package_order import Need, describe_left_out, find_budget
from meshwit.lazy import lazy_module
from meshwit.model.delivery import DeliveryTerms
from meshwit.peer.delivery.named_programs import is_python
from meshwit.peer.delivery.readiness import SentSoftware
from meshwit.peer.delivery.software.package_queue import PackageQueue, QueuedPackage, measure_files
from meshwit.peer.delivery.software.package_sets import store_package
from meshwit.peer.engine import JobEngine
from meshwit.pycall.interpreters.probing import probe_python
from meshwit.system import known_tools
from meshwit.workspace.ahead.change_sets import ChangeSet, SoftwareManifest, list_package_blobs
from meshwit.workspace.ahead.manifest import find_room, list_blobs, load_manifest, store_manifest
from meshwit.workspace.ahead.program_files import (
    follow_paths,
    list_libraries,
    list_mentioned_libraries,
    list_own_library_folders,
)
from meshwit.workspace.entries import StoredContent
from meshwit.workspace.paths import is_shared_library

_served_views = lazy_module("meshwit.peer.jobs.caller_access.served_views")  # these two exist only on Linux
_sent_software = lazy_module("meshwit.workspace.file_view.sent_software")

BATCH_BYTES: Final = 200 * 10**6
"""Packages that are not known to be used go in such batches, so that the first runs can still change their order."""
_IGNORED: Final = ".meshwitignore lists it"


class SoftwareSending:
    """Collects the software of one job. Its methods block, and raise OSError and ValueError.

    Args:
        base: the manifest of the job's folder.
        private: folders that are never sent.
        room: the bytes of whole packages that the standbys accept.
    """

    def __init__(
        self,
        engine: JobEngine,
        base: StoredContent,
        terms: DeliveryTerms,
        variables: Mapping[str, str],
        private: Sequence[Path],
        room: int,
    ) -> None:
        manifest, own_room = load_manifest(base, engine.blobs), find_room(engine.blobs.folder, has_standby=True)
        exported = _sent_software.ExportedFiles(manifest.folder, variables, private)
        self._survey = _sent_software.SoftwareSurvey(manifest, exported, engine.blobs, own_room)
        self._engine, self._folder, self._variables = engine, manifest.folder, variables
        self._programs, self._modules = terms.programs or [], terms.modules
        self._room, self._why_too_large = find_budget(variables, min(room, own_room))
        self._queue = PackageQueue()
        self._environments: set[bytes] = set()
        self._pythons: set[bytes] = set()
        """The words of the named ones that have answered."""
        self._loader_variables = [variables]
        """The loader also searches an interpreter's own folders for the libraries of its modules, as with conda."""
        self._has_begun = False

    @property
    def has_more(self) -> bool:
        """Whether `take` has something to add, even if the trace has not grown."""
        return not self._has_begun or self._queue.peek() is not None

    def take(self, trace: Path | None, batch_bytes: float = BATCH_BYTES) -> list[ChangeSet]:
        """Return sets with files that earlier ones lack. They must be recorded together."""
        profile = _served_views.describe_caller(self._engine.me, self._folder, self._variables)
        read = [] if self._has_begun else self._begin(profile.shell)
        used = self._survey.read_trace(trace) if trace else []
        read += self._follow_trace([path for path, is_read in used if is_read])
        sets = list(self._take_packages(read, batch_bytes))
        entries, read_only = self._survey.take([*used, *map(_sent_software.SoftwarePath, read)])
        encoded = msgspec.msgpack.encode(msgspec.structs.replace(profile, variables={}))
        software = SoftwareManifest(entries, read_only, str(self._engine.capabilities["arch"]), encoded)
        return [*sets, ChangeSet(software=store_manifest(software, self._engine.blobs), inputs=list_blobs(entries))]

    def complete_terms(self, terms: DeliveryTerms) -> DeliveryTerms:
        """Return the terms of a scheduled job with all its software."""
        *packages, last = sets = self.take(None, batch_bytes=math.inf)
        assert last.software is not None
        sent = self.describe(None)
        return msgspec.structs.replace(
            terms,
            software=(last.software.hash, last.software.size),
            packages=[(each.software.hash, each.software.size) for each in packages if each.software],
            package_blobs=list_package_blobs(packages),
            inputs=[*terms.inputs, *((blob.hash, blob.size) for each in sets for blob in each.inputs)],
            obstacle=terms.obstacle or sent.unsent,
            whole=sorted(sent.whole),
            left_out=sent.left_out,
        )

    def describe(self, trace: Path | None, size: int = 0) -> SentSoftware:
        """Return what standbys have with the sets so far, which include the first `size` bytes of the trace."""
        files = {program.word: os.path.realpath(program.file) for program in self._programs if program.file}
        read = _sent_software.list_traced_reads(trace, size) if trace and size else None
        left_out = sorted(self._queue.left_out, key=lambda package: (package.need, -package.size))
        names: dict[str, list[str]] = {}
        for package in left_out:
            names.setdefault(package.reason, []).append(package.files.name)
        ignored = [each.files.name for each in left_out if each.reason == _IGNORED and each.need is Need.USED]
        owners = {word: self._queue.find_owner(file) for word, file in files.items()}
        return SentSoftware(
            has_named=True,
            traced=None if read is None else {word for word, file in files.items() if file in read},
            unsent=f".meshwitignore keeps {ignored[0]} from being sent" if ignored else str(self._survey.unsent),
            whole=self._pythons if all(package.need is Need.UNKNOWN for package in left_out) else set(),
            packaged={word for word, owner in owners.items() if owner and owner.is_sent} | self._pythons,
            left_out=describe_left_out(names),
            is_pending=self.has_more,
        )

    def _begin(self, shell: bytes) -> list[bytes]:
        """Queue the packages of the named programs, and return the other paths that the job names."""
        self._has_begun = True
        programs = [program for program in self._programs if program.file]
        named = list(self._survey.list_named(self._variables, [shell, *(program.file for program in programs)]))
        named += self._queue.add_folder(b"/etc", Need.USED, is_public=True)
        for program in filter(is_python, programs):
            if started := self._add_python(program.file):
                self._pythons.add(program.word)
                named += started
        if self._takes_packages:
            others = (program for program in programs if not (program.is_standalone or is_python(program)))
            self._queue.note_used(named, files := {os.path.realpath(program.file) for program in others})
            named += [folder for file in sorted(files) for folder in self._queue.add_resources(file)]
            shared = list(known_tools.SHARED_DATA.expand(self._variables))
            named += follow_paths(shared)
            for top in dict.fromkeys(map(os.path.realpath, shared)):
                named += self._queue.add_folder(top, Need.UNKNOWN)
        return [*named, *self._survey.list_outside_inputs()]

    @property
    def _takes_packages(self) -> bool:
        """Standalone programs need only their libraries, which are a small part of their packages."""
        return not all(program.is_standalone for program in self._programs) or bool(self._environments)

    def _follow_trace(self, read: Sequence[bytes]) -> list[bytes]:
        """Queue the packages that runs have used. Returns further paths that their Pythons read."""
        started = []
        for folder, name in map(os.path.split, read):
            # A wrapper such as `uv run` starts a Python that no command names.
            if name == b"pyvenv.cfg" and folder not in self._environments:
                self._environments.add(folder)
                started += self._add_python(os.path.join(folder, b"bin/python"))
        if self._takes_packages:
            self._queue.note_used([*read, *started])
        return started

    def _add_python(self, file: bytes) -> list[bytes]:
        """Queue the packages of an interpreter. Returns the other paths that it needs; none if it does not answer."""
        folder = Path(os.fsdecode(self._folder))
        if (python := probe_python([os.fsdecode(file)], folder=folder, variables=self._variables)) is None:
            return []
        self._environments.add(os.path.realpath(os.fsencode(python.prefix)))
        if own_folders := list_own_library_folders(os.fsencode(python.executable)):
            self._loader_variables.append({"LD_LIBRARY_PATH": os.fsdecode(b":".join(own_folders))})
        search_path = os.pathsep.join((self._variables.get("PATH", os.defpath), "/sbin"))
        helpers = (shutil.which(os.fsdecode(name), path=search_path) for name in known_tools.PYTHON_HELPERS.entries)
        paths = [*self._queue.add_python(python, self._modules), *map(os.fsencode, filter(None, helpers))]
        return list(list_libraries(paths, self._variables))

    def _take_packages(self, read: list[bytes], batch_bytes: float) -> Iterator[ChangeSet]:
        """Yield the sets of the next packages that fit, and add what else they need to `read`."""
        batch_end = self._room - batch_bytes
        while True:
            linked: list[bytes] = []
            while (package := self._queue.peek()) and package.need is Need.USED:
                yield from self._take_package(package, read, linked)
            if not linked:
                break
            self._queue.note_used(linked)  # it reads all records of dpkg and conda, so it is not done for each package
        while self._room > batch_end and (package := self._queue.peek()):
            yield from self._take_package(package, read, [])

    def _take_package(self, package: QueuedPackage, read: list[bytes], linked: list[bytes]) -> Iterator[ChangeSet]:
        """Yield the sets of a package if it fits. The paths that it leads to are added to `linked` too."""
        files = [file for file in package.files.files if self._survey.may_send(file)]
        further = self._list_linked(package, files) if package.size <= self._room else []
        # Libraries of the system count too, unless they will be counted as packages.
        extra = 0 if package.need is Need.USED else measure_files(filter(os.path.isfile, further))
        if not files or package.size + extra > self._room:
            self._queue.remove(package, self._why_too_large if files else _IGNORED)
            # Python reads the metadata of all packages to find the plugins of any.
            read += [file for file in files if os.path.dirname(file).endswith((b".dist-info", b".egg-info"))]
            return
        self._queue.remove(package)
        self._room -= extra
        read += [*files, *further]
        linked += further
        yield self._store(files, package.size)
        if package.need is Need.USED:
            yield from self._take_bytecode(package.files, read)

    def _list_linked(self, package: QueuedPackage, files: Iterable[bytes]) -> list[bytes]:
        """Return the further paths that the binaries and the links of a package lead to."""
        binaries = [file for file in files if is_shared_library(file) or os.access(file, os.X_OK)]
        if package.need is Need.USED:
            binaries += [library for file in binaries for library in list_mentioned_libraries(file)]
        links = filter(os.path.islink, package.files.files)
        libraries = (path for each in self._loader_variables for path in list_libraries(binaries, each))
        found = dict.fromkeys((*libraries, *follow_paths(links)))
        owners = {path: self._queue.find_owner(path) for path in found if not self._survey.is_handled(path)}
        # Only a used package can bring forward a part of another.
        return [
            path for path, owner in owners.items() if not owner or (owner is not package and package.need is Need.USED)
        ]

    def _take_bytecode(self, package: PackageFiles, read: list[bytes]) -> Iterator[ChangeSet]:
        """It is a set of its own, because it grows whenever a program imports another module."""
        files = list_bytecode(package, sorted(self._queue.cache_tags)).files
        if files and (size := measure_files(files)) <= self._room:
            read += files
            yield self._store(files, size)

    def _store(self, files: Iterable[bytes], size: int) -> ChangeSet:
        self._room -= size
        return store_package(self._survey.claim(files, size), self._engine.blobs)
