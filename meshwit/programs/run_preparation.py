"""The caller's side of runs, before they start: turns a command into a request."""

import contextlib
import glob
import os
import posixpath
import secrets
import threading
from collections.abc import Collection, Mapping, Sequence
from functools import cache, cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from meshwit.blob import BlobSource
from meshwit.lazy import lazy_module
from meshwit.model.display_text import one_line
from meshwit.model.job_variables import folder_variables
from meshwit.named_paths.classifier import PathClassifier, PathPlace
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.programs.messages import Packed, RunRequest, pack
from meshwit.programs.missing_programs import list_programs, select_installed
from meshwit.programs.portability.differing_tools import ANY_SYSTEM, CallerTools, LikeSystems
from meshwit.programs.portability.git_tools import find_program
from meshwit.programs.portability.program_words import replace_programs
from meshwit.programs.respelling import AbsolutePathError
from meshwit.programs.run_paths import PathGatherer, RunPaths
from meshwit.programs.run_variables import SentVariables
from meshwit.programs.snaps import select_snaps
from meshwit.system import SYSTEM
from meshwit.workspace.attempt_log import NO_CACHE, CacheUse
from meshwit.workspace.commits.rerun_placement import FIRST_COURSE, RunCourse, RunPlace
from meshwit.workspace.copies.layers import FolderView, NotPortableError
from meshwit.workspace.copies.outside_listing import OutsideListing
from meshwit.workspace.copies.parent_folders import describe_lineage, list_project_settings
from meshwit.workspace.copies.snapshots import FolderSnapshot
from meshwit.workspace.entries import Completeness, Content, ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.file_view.availability import ViewTerms
from meshwit.workspace.folder_listing import UNASKED, Audience, FolderListing
from meshwit.workspace.live_paths import LivePaths, resolve_live_paths
from meshwit.workspace.path_kinds import PathRoots, find_roots
from meshwit.workspace.paths import display_path, ignores_case, locate

if TYPE_CHECKING:
    from meshwit.workspace.ahead import manifest
else:
    manifest = lazy_module("meshwit.workspace.ahead.manifest")

ALIKE_MAX: Final = 200
"""Beyond this number of files of one kind, a repeat gets their whole folder, since each path costs a layer."""
_SHARED_INLINE_BYTES: Final = 2000
"""Larger parts that all requests share become a blob."""
_SET_BY_SHELL: Final = {"SHLVL": "1", "_": "meshwit"}
"""Cached runs get these fixed values. The real ones differ even between two lines of a script."""


class CommandOptions(NamedTuple):
    """How commands run.

    Attributes:
        include: further files, folders and patterns that runs see.
        variables: further variables and functions that reach other people's devices too.
        in_place: run in the folder itself.
        allows_repeats: a run whose attempt is discarded may run again.
        local_paths: these are each device's own.
        cache: restore the result of an earlier run whose inputs were the same, instead of running.
        pipes_stdin: input arrives through a pipe, instead of as a file.
        cache_by: a `CacheMode`; if it is empty, the variables decide.
        live: files, folders and patterns that reach the caller while a run works.
    """

    include: Sequence[str] = ()
    variables: Sequence[str] = ()
    in_place: bool = False
    timeout_s: float | None = None
    allows_repeats: bool = True
    local_paths: tuple[bytes, ...] = ()
    cache: bool = False
    pipes_stdin: bool = True
    cache_by: str = ""
    live: Sequence[str] = ()


class PreparedRun(NamedTuple):
    """A run that is ready to be sent.

    Attributes:
        seen: the folder as another device will see it.
        is_pinned: without a view, only the caller's device can run it.
        has_view: it runs in a view where one is possible.
        patterns: those of its command.
        why_in_place: completes "it ...", if that was not asked for.
        append_only, overwritten: see `Attempt`.
        wants_cache, cache_by, requested_variables: see `CommandOptions`.
        named: the paths and patterns that its command names, which are data wherever they are.
        sources: see `CommandNeeds`; only for the cache.
        restored: its reply from the cache, which is settled instead of sending the run; `miss` says why there is none.
        title: names it in `meshwit explain`.
        completeness: that of its request.
        like: the systems that may run it.
        needs_relative_paths: with those, it would not have to work in place.
    """

    packed: Packed
    seen: Mapping[bytes, PathEntry]
    course: RunCourse
    values: Sequence[str]
    audience: Audience
    is_pinned: bool
    in_place: bool
    why_in_place: str
    append_only: frozenset[bytes]
    overwritten: frozenset[bytes]
    has_view: bool = False
    patterns: Sequence[bytes] = ()
    wants_cache: bool = False
    restored: Packed | None = None
    miss: CacheUse = NO_CACHE
    title: str = ""
    cache_by: str = ""
    requested_variables: Sequence[str] = ()
    named: Sequence[bytes] = ()
    sources: Sequence[str] = ()
    completeness: int = Completeness.USUAL
    like: LikeSystems = ANY_SYSTEM
    needs_relative_paths: bool = False

    @property
    def is_private(self) -> bool:
        """Whether its changes may be kept from the folder until it ends."""
        return self.has_view or not self.in_place


class CallerFolder:
    """The folder of runs that may overlap. Thread-safe.

    Args:
        environment: the caller's variables.
        audience: who may get the requests.

    Attributes:
        token: identifies the job in requests.
        job, title: name its journal, for live files. `Settlement` sets them.
        has_cache: False if it is not the caller's own folder, with which the run cache must be compared.
        copies_outside: False if the paths outside it are not the caller's.
        takes_transient: replies are only applied to the folder, and none comes from a lender; see `transient_contents`.
        requirements: what the job asks of its devices; part of the identity of a cached run.
        secret: see `HOME_VARIABLE`.
        view: the terms on which runs may use a file view; None if they use copies.
        is_unrestricted: the job asks for no special device, so runs must not depend on the programs or folders in which
            other devices differ from this one.
        interpreters: the words that start a Python by its path, which is no input, and their absolute form.
        single_runs: while this is positive, runs do not wait for their batches. `Settlement` counts it down.
        supervisor_port, supervisor_secret, is_only_run: see `RunRequest`.
    """

    def __init__(
        self,
        folder: Path,
        store: BlobSource,
        environment: Mapping[str, str],
        audience: Audience = Audience.OTHERS,
    ) -> None:
        self.folder, self.store, self.audience = folder, store, audience
        self.token, self.secret = secrets.token_hex(8), secrets.token_hex(16)
        self.view: ViewTerms | None = None
        self.job, self.title = self.token, ""
        self.has_cache = self.copies_outside = True
        self.takes_transient = False
        self.single_runs = self.supervisor_port = 0
        self.supervisor_secret, self.is_only_run = "", False
        self.interpreters: dict[tuple[str, ...], tuple[str, ...]] = {}
        self.requirements: Sequence[str] = ()
        self.search_path = environment.get("PATH")
        self.system = CallerTools(SYSTEM.name, partial(find_program, search_path=self.search_path))
        self._environment, self.is_unrestricted = environment, False
        self._variables = SentVariables(environment)
        self._umask = SYSTEM.umask()
        self._lock = threading.Lock()
        self._number = 0
        self._completeness, self._sends_all = Completeness.USUAL, False
        self._unsent: Entries = {}
        self._describe = cache(lambda audience: FolderSnapshot(folder, None, audience=audience, variables=environment))
        self._classifier = PathClassifier(folder, environment)
        self._gatherer = PathGatherer(self._classifier)
        self._snapshots: dict[Audience, tuple[int, FolderSnapshot, Content]] = {}

    def refresh(self) -> None:
        """Let further runs see what earlier ones wrote."""
        self._number += 1

    def complete(self, needs: int, missed: Sequence[bytes], *, is_final: bool) -> None:
        """Give further runs the `Completeness` that a device needs for these stand-ins, as far as that is allowed."""
        if needs <= self._completeness:
            return
        if needs >= Completeness.CONTENTS:  # with repeats, only a device that needs all of them asks for contents
            self._sends_all = self.may_send([b"."]) and (is_final or self.may_send(missed))
        with self._lock:
            self._completeness = Completeness(min(needs, Completeness.CONTENTS))
            self.refresh()

    def may_send(self, paths: Sequence[bytes]) -> bool:
        """Whether paths that a run has missed may go to every device that runs the job."""
        if self.audience is not Audience.OWNER:
            return self.audience is Audience.HOME
        names = [os.fsdecode(path) for path in paths if not path.startswith(b"/")]
        outside = [os.fsdecode(path) for path in paths if path.startswith(b"/")]
        if outside and not (self.copies_outside and self._outside_listing.may_send_unasked(outside)):
            return False
        plain = (name.removesuffix(UNASKED) for name in names if name != ".")
        is_inside = not any({"", ".", ".."} & set(name.split("/")) for name in plain)
        return is_inside and FolderListing(self.folder, self.audience).may_send_unasked(names)

    def name_sendable(self, used: Sequence[bytes]) -> list[bytes]:
        """Return the outside paths for what a run has used above the folder; none unless a repeat may get them."""
        named = (self._classifier.classify(os.fsdecode(path)) for path in used if path.startswith(b"../"))
        paths = [os.fsencode(each.path) for each in named if each and each.place is PathPlace.OUTSIDE]
        return paths if paths and self.audience is Audience.OWNER and self.may_send(paths) else []

    def list_withheld(self) -> tuple[list[str], int]:
        """The private paths that runs may want, and the number of paths that other devices cannot notice."""
        snapshot = self._snapshot(self.audience)[1]
        above = list_project_settings(self.folder) if self.audience is Audience.OTHERS else []
        return snapshot.survey.withheld + above, snapshot.unlisted

    def list_sent(self, command: str, values: Sequence[str], options: CommandOptions) -> tuple[list[str], list[str]]:
        """The files and variables that another device would get, without reading the files."""
        needs = CommandNeeds(command, self.folder, self._environment, values)
        try:
            paths = self._gather(needs, options, FIRST_COURSE, is_plain_only=False)
            snapshot = self._describe(Audience.OTHERS if paths.is_plain else Audience.OWNER)
            view = snapshot.view(paths.paths, paths.patterns, paths.append_only)
        except NotPortableError, OSError:
            return [], []
        files = [display_path(path) for path, entry in view.entries.items() if entry.kind is EntryKind.FILE]
        return ([], []) if options.in_place else (files, list(self._variables.select(needs, options.variables)))

    def prepare(
        self,
        command: str,
        values: Sequence[str],
        options: CommandOptions,
        stdin: bytes = b"",
        *,
        course: RunCourse = FIRST_COURSE,
        audience: Audience | None = None,
        may_be_copied: bool = True,
    ) -> PreparedRun:
        """Read what a command needs. Raises ValueError or OSError.

        Args:
            may_be_copied: it may go to another device that has no view.
        """
        may_narrow, audience = audience is None, self.audience if audience is None else audience
        needs = self._find_needs(command, values, options)
        is_alone = course.place is RunPlace.IN_PLACE
        has_view = bool(self.view) and course.may_view and not (options.in_place or is_alone or needs.names_device)
        if has_view and self.view and not self.view.is_required:
            has_view = not select_snaps(needs.programs, self.search_path)
        is_for_views = has_view and not may_be_copied
        view, paths, fields = FolderView([], {}), RunPaths.of_plain(needs), dict[str, Any]()
        extra = [glob.escape(os.fsdecode(path)) for path in sorted(course.extra)]
        why, number = course.cause if is_alone else "", self._number
        with self._lock:  # other people's devices never get more than usual
            completeness = self._completeness if audience is Audience.OWNER else Completeness.CONTENTS
        needs_relative_paths = False
        try:
            if not (options.in_place or is_alone):
                # A view needs no list. If it fails, a run whose paths are not plain must work in place.
                paths = self._gather(
                    needs,
                    options,
                    course,
                    is_plain_only=is_for_views or (audience is Audience.OTHERS and not may_narrow),
                )
                audience = audience if paths.is_plain else max(audience, Audience.OWNER)
                if audience < Audience.HOME and not is_for_views:
                    may_leave = course.place is RunPlace.ANYWHERE or self.may_send(sorted(course.extra))
                    sent = [*extra * may_leave, *["."] * self._sends_all] if audience is Audience.OWNER else []
                    view, fields = self._read_for_others(needs, paths, [*paths.patterns, *sent], audience)
        except NotPortableError as reason:
            why, needs_relative_paths = str(reason), isinstance(reason, AbsolutePathError)
        except OSError as reason:
            why, is_alone = f"has files that cannot be copied ({reason})", True
        in_place = options.in_place or bool(why)
        is_pinned = in_place or audience >= Audience.HOME or is_for_views
        traces_inputs = options.cache and self.has_cache and has_view and not (options.local_paths or options.live)
        variables = {**(_SET_BY_SHELL if traces_inputs else {}), **self._variables.select(needs, options.variables)}
        live = resolve_live_paths(options.live, self.folder)
        like = ANY_SYSTEM if is_pinned else self.system.find_like(needs.calls)
        request = RunRequest(
            command=os.fsencode(replace_programs(command, self.interpreters)),
            layers=[part for layer in view.layers for part in layer.parts],
            files=view.files,
            append_only=list(map(os.fsencode, paths.append_only)),
            stdin=ContentPacker(self.store).data(stdin),
            pipes_stdin=bool(stdin) and options.pipes_stdin,
            variables={os.fsencode(name): os.fsencode(text) for name, text in variables.items()},
            umask=self._umask,
            folder=os.fsencode(self.folder) if is_pinned else b"",
            in_place=in_place,
            timeout_s=options.timeout_s,
            programs=[needs.program] if needs.program else [],
            rewritten=list(map(os.fsencode, paths.rewritten)),
            job=self.token,
            snapshot=number,
            named=list(map(os.fsencode, paths.paths)),
            patterns=list(map(os.fsencode, (*paths.patterns, *extra))),
            marked=None if in_place else paths.marked,
            checked=list(map(os.fsencode, paths.checked)),
            is_partial=view.is_partial,
            is_fenced=self.is_unrestricted and options.allows_repeats and not options.local_paths,
            is_final=not options.allows_repeats,
            alone=is_alone and not course.shares_files,
            takes_turns=needs_relative_paths and bool(self.supervisor_port) and not self.is_only_run,
            view=self._offer_view(course, options) if has_view else None,
            local_paths=options.local_paths,
            traces_inputs=traces_inputs,
            takes_transient=self.takes_transient and not options.cache,
            live=LivePaths(live, self.job, self.title) if live else None,
            completeness=completeness,
            system=self.system.name,
            like_systems=like.names,
            may_wait=has_view and options.allows_repeats and self.single_runs <= 0 and not live,
            supervisor_port=self.supervisor_port,
            supervisor_secret=self.supervisor_secret if audience >= Audience.HOME else "",
            is_only_run=self.is_only_run,
            revision=0 if audience is Audience.OTHERS else course.revision,
            journal=self.job,
            title=self.title,
            takes_turn=course.place is RunPlace.ALONE,
            **fields,
        )
        contents = [request.stdin, request.lineage, request.caller_programs, *view.contents()]
        return PreparedRun(
            packed=pack(request, contents, self.store),
            seen=view.entries,
            course=course,
            values=values,
            audience=audience,
            is_pinned=is_pinned,
            in_place=in_place,
            why_in_place=why,
            append_only=frozenset(os.fsencode(path) for path in paths.append_only if path not in paths.paths),
            overwritten=frozenset(os.fsencode(path) for path in paths.rewritten if path not in paths.operands),
            has_view=has_view,
            patterns=list(map(os.fsencode, needs.patterns)),
            wants_cache=options.cache and self.has_cache,
            title=one_line(display_path(os.fsencode(" ".join(values[:20]))), 100),
            cache_by=options.cache_by,
            requested_variables=options.variables,
            named=self._list_named(needs),
            sources=needs.codes if options.cache else (),
            completeness=completeness,
            like=like,
            needs_relative_paths=needs_relative_paths,
        )

    @cached_property
    def roots(self) -> PathRoots:
        """Where the caller has its software and tool state."""
        return find_roots(self._environment)

    def _list_named(self, needs: CommandNeeds) -> list[bytes]:
        return list(map(os.fsencode, needs.list_all()))

    def request_leftovers(self) -> Packed:
        """A request for the new files of this job's interrupted runs."""
        return pack(RunRequest(command=b"", job=self.token, wants_leftovers=True), (), self.store)

    @cached_property
    def traits(self) -> manifest.CallerTraits:
        """What copies on the owner's other devices need to know of this one."""
        found = folder_variables(self._environment, self.folder)
        try:
            top_names = frozenset(map(os.fsencode, os.listdir("/")))
        except OSError:  # as on Android
            top_names = frozenset(map(os.fsencode, ("sdcard", "storage", *self.folder.parts[1:2])))
        return manifest.CallerTraits(
            lineage=msgspec.msgpack.encode(describe_lineage(self.folder, Audience.OWNER)),
            real_root=os.fsencode(self.folder.drive),
            caller_programs=b"/".join(sorted(list_programs(self.search_path))),
            folder_variables={os.fsencode(name): list(map(os.fsencode, entries)) for name, entries in found.items()},
            top_names=top_names,
            system=SYSTEM.name,
            ignores_case=ignores_case(self.folder),
        )

    def _find_needs(self, command: str, values: Sequence[str], options: CommandOptions) -> CommandNeeds:
        local_paths = (*options.local_paths, *(os.fsencode(words[0]) for words in self.interpreters.values()))
        command = replace_programs(command, self.interpreters)
        return CommandNeeds(command, self.folder, self._environment, values, local_paths)

    def add_alike(self, missed: Sequence[bytes], earlier: Collection[bytes]) -> list[bytes]:
        """Extend the paths that a run has missed, if it missed one of the same folder and extension before.

        A run is stopped at its first miss, so one that reads all of `*.csv` would need a repeat for each file.
        """
        found = dict.fromkeys(missed)
        for folder, extension in set(map(_kind_of, missed)) & set(map(_kind_of, earlier)):
            with contextlib.suppress(OSError):
                names = os.listdir(os.fsencode(locate(self.folder, folder)))
                paths = (posixpath.join(folder, name) for name in sorted(names) if not name.startswith(b"."))
                alike = [path for path in paths if extension and _kind_of(path) == (folder, extension)]
                alike = alike if len(alike) <= ALIKE_MAX else [folder or b"."]
                found |= dict.fromkeys(alike if self.may_send(alike) else ())
        return list(found)

    def _gather(
        self, needs: CommandNeeds, options: CommandOptions, course: RunCourse, *, is_plain_only: bool
    ) -> RunPaths:
        """Return the paths for a copy. Raises NotPortableError."""
        if options.live:  # a copy shows its changes only at the end
            raise NotPortableError("has live files")
        if self.copies_outside and course.may_respell and not is_plain_only:
            return self._gatherer.gather(needs, options.include, may_respell=options.allows_repeats)
        if needs.outside and not course.may_respell:
            raise NotPortableError(f"needs {needs.outside} as it was typed")
        if needs.outside:
            is_inside = Path(needs.outside).is_relative_to(self.folder)
            raise NotPortableError(f"uses {needs.outside}, {'an absolute path' if is_inside else 'outside the folder'}")
        paths = RunPaths.of_plain(needs)
        paths.patterns[:0] = (included_pattern(self.folder, path) for path in options.include)
        return paths

    def _read_for_others(
        self, needs: CommandNeeds, paths: RunPaths, patterns: Sequence[str], audience: Audience
    ) -> tuple[FolderView, dict[str, Any]]:
        _, snapshot, lineage = self._snapshot(audience)
        is_owner = audience is Audience.OWNER
        fields = {
            "lineage": lineage,
            "real_root": self.traits.real_root if is_owner else None,
            "folder_variables": self.traits.folder_variables if is_owner else {},
            "caller_programs": (
                self._all_programs
                if is_owner and self.is_unrestricted
                else os.fsencode("/".join(select_installed(needs.programs, self.search_path)))
            ),
        }
        return snapshot.view(paths.paths, patterns, paths.append_only), fields

    def _offer_view(self, course: RunCourse, options: CommandOptions) -> ViewTerms:
        assert self.view is not None
        may_share = course.may_share_software and options.allows_repeats and not options.cache
        return msgspec.structs.replace(self.view, shares_software=may_share)

    def _snapshot(self, audience: Audience) -> tuple[int, FolderSnapshot, Content]:
        with self._lock:
            known, number = self._snapshots.get(audience), self._number
            if known is None or known[0] != number:
                snapshot = FolderSnapshot(
                    self.folder,
                    self.store,
                    audience=audience,
                    earlier=known and known[1],
                    unsent=self._unsent,
                    lists_all=self._completeness >= Completeness.NAMES,
                    variables=self._environment,
                )
                lineage = known[2] if known else self._share(self._describe_lineage(audience))
                known = self._snapshots[audience] = number, snapshot, lineage
            return known

    def _describe_lineage(self, audience: Audience) -> bytes:
        is_owner = audience is Audience.OWNER
        return self.traits.lineage if is_owner else msgspec.msgpack.encode(describe_lineage(self.folder, audience))

    @cached_property
    def _outside_listing(self) -> OutsideListing:
        return OutsideListing(self.folder, self._classifier.private)

    @cached_property
    def _all_programs(self) -> Content:
        return self._share(self.traits.caller_programs)

    def _share(self, data: bytes) -> Content:
        return ContentPacker(self.store, _SHARED_INLINE_BYTES).data(data)


def _kind_of(path: bytes) -> tuple[bytes, bytes]:
    return posixpath.dirname(path), posixpath.splitext(path)[1].lower()


def included_pattern(folder: Path, path: str) -> str:
    """The relative pattern for a path or pattern that the user added. Raises NotPortableError if it is outside."""
    full = Path(os.path.normpath(folder / path))
    if not full.is_relative_to(folder):
        raise NotPortableError(f"uses {path}, outside the folder")
    relative = posixpath.normpath(full.relative_to(folder).as_posix())
    return glob.escape(relative) if os.path.lexists(full) else relative
