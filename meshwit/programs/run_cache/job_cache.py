"""Looks up and stores the runs of one job, on the caller's device."""

import contextlib
import os
import re
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from meshwit.files.blob_store import file_hash
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.programs.messages import HOME_VARIABLE, RunReply, RunRequest, pack, unpack
from meshwit.programs.run_cache import run_store
from meshwit.programs.run_cache.cache_modes import is_by_content
from meshwit.programs.run_cache.cached_runs import CachedRun, decode_run, digest_of, encode_run
from meshwit.programs.run_cache.dependencies import RunDependencies
from meshwit.programs.run_cache.matching import EntryMatch
from meshwit.programs.run_cache.run_settings import RunSettings, find_session_names
from meshwit.programs.run_cache.sharing import OwnDevices, SharedEntries
from meshwit.programs.run_preparation import CallerFolder, PreparedRun
from meshwit.system import SYSTEM
from meshwit.workspace.attempt_log import CacheUse
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.entries import StoredContent
from meshwit.workspace.file_view.queries import ViewFaultError
from meshwit.workspace.input_trace import USABLE_FORMATS
from meshwit.workspace.path_kinds import PathKinds

DEVICE_NAME: Final = "cache"
"""The `RunReply.device` of a restored run."""
_NAME_BYTES: Final = 16
_DAMAGED: Final = CacheUse(miss="its entry is damaged")
_NOT_STORED: Final = CacheUse(miss="no result is stored for this command, stdin and folder")


class JobCache:
    """Restores and describes the runs of one job, which all get these `variables`.

    It is thread-safe. An error of the disk is a miss, or leaves a run unstored.
    """

    def __init__(self, folder: CallerFolder, variables: Mapping[str, str], devices: OwnDevices | None = None) -> None:
        self._folder, self._path = folder, os.path.realpath(os.fsencode(folder.folder))
        self._variables = {os.fsencode(name): os.fsencode(value) for name, value in variables.items()}
        self._variables.pop(HOME_VARIABLE.encode(), None)  # it differs in each job, and no run gets it
        self._environment = variables
        self._scope = digest_of(self._path)[:_NAME_BYTES].hex()
        self._shared = SharedEntries(devices, self._scope, folder.store) if devices else None
        self._settings: dict[bytes, RunSettings] = {}
        # Otherwise the first commit creates `~/.local`, which many programs have just found absent.
        with contextlib.suppress(OSError):
            undo_folder().mkdir(0o700, parents=True, exist_ok=True)

    def _make_key(self, request: RunRequest) -> str:
        terms = request.attachment
        streams = terms and (terms.streams_input, terms.merges_output)
        digest = digest_of((request.command, request.stdin, request.pipes_stdin, streams))
        return f"{self._scope}/{digest[:_NAME_BYTES].hex()}"

    def _find_settings(self, request: RunRequest) -> RunSettings:
        assert request.view is not None
        if (key := digest_of((sorted(request.variables.items()), request.umask))) not in self._settings:
            others = {b"the umask": request.umask, b"the user": SYSTEM.owner_ids(), b"the processor": request.view.arch}
            others[b"the requirement"] = self._folder.requirements
            self._settings[key] = RunSettings(self._variables | request.variables, others)
        return self._settings[key]

    # --- restoring -------------------------------------------------------------------------------------------------

    def look_up(self, run: PreparedRun) -> PreparedRun:
        """The run with its `restored` reply, or with the cause of the miss."""
        request = unpack(run.packed, RunRequest)
        if not request.traces_inputs:
            return run
        found = self._find_here(run, request)
        if isinstance(found, CacheUse):
            found = self._find_elsewhere(run, request) or found
        if isinstance(found, CacheUse):
            return run._replace(miss=found)
        # The conditions were checked on this device, so the reply is trusted like that of a run here.
        reply = replace(found.make_reply(), proof=self._folder.secret, device=DEVICE_NAME)
        return run._replace(restored=pack(reply, found.run.blobs, self._folder.store))

    def _find_here(self, prepared: PreparedRun, request: RunRequest) -> EntryMatch | CacheUse:
        causes = []
        for file in run_store.list_files(self._make_key(request)):
            try:
                found = self._match(decode_run(file.read_bytes()), prepared, request)
            except OSError, ValueError:
                found = _DAMAGED
            if IS_DEBUGGING:
                log_debug("the entry %s: %s", file, found if isinstance(found, CacheUse) else "matches")
            if isinstance(found, CacheUse):
                causes.append(found)
            elif not self._list_lost(found.run):
                with contextlib.suppress(OSError):
                    # Lookups and eviction order the entries by this time.
                    os.utime(file)
                return found
            else:
                causes.insert(0, CacheUse(miss="its output was evicted or damaged"))
        # An entry with other variables says least about what has changed.
        return max(causes, key=lambda cause: (cause.is_by_times, bool(cause.path)), default=_NOT_STORED)

    def _find_elsewhere(self, prepared: PreparedRun, request: RunRequest) -> EntryMatch | None:
        if self._shared is None:
            return None
        for device, run in self._shared.find(self._make_key(request)):
            if isinstance(found := self._match(run, prepared, request), EntryMatch):
                if lost := self._list_lost(run):
                    self._shared.fetch_blobs(device, lost, run.reply.seconds)
                if all(map(self._is_intact, lost)):
                    store_run(run)
                    return found
        return None

    def _match(self, run: CachedRun, prepared: PreparedRun, request: RunRequest) -> EntryMatch | CacheUse:
        if run.key != self._make_key(request):
            return _DAMAGED
        if request.timeout_s and run.reply.seconds > request.timeout_s:
            return CacheUse(miss="the stored run took longer than the timeout")
        with contextlib.suppress(ValueError):  # `describe` reports it
            # An entry with times has the stricter conditions, so it serves both modes.
            if is_by_content(prepared.cache_by, self._environment) or not run.is_by_content:
                return self._compare(run, prepared, request)
        return CacheUse(miss="its result was stored by content, which ignores times")

    def _compare(self, run: CachedRun, prepared: PreparedRun, request: RunRequest) -> EntryMatch | CacheUse:
        requested = find_session_names(os.fsencode(" ".join(prepared.requested_variables)))
        if change := self._find_settings(request).find_change(run.settings, requested):
            return CacheUse(miss=change)
        match = EntryMatch(run, self._path, PathKinds(self._path, self._folder.roots, prepared.named))
        miss = match.find_miss()
        if miss and miss.is_by_times and is_by_content(prepared.cache_by, self._environment):
            return CacheUse(miss="its result was stored with times, which have changed")
        return miss or match

    def _list_lost(self, run: CachedRun) -> list[StoredContent]:
        return [blob for blob in run.blobs if not self._is_intact(blob)]

    def _is_intact(self, content: StoredContent) -> bool:
        with contextlib.suppress(OSError):
            with (path := content.bind(self._folder.store).path).open("rb") as file:
                if file_hash(file) == content.hash:
                    return True
            path.unlink()  # the store would take it for the output of the next run
        return False

    # --- storing ---------------------------------------------------------------------------------------------------

    def describe(self, run: PreparedRun, reply: RunReply, kinds: PathKinds) -> CachedRun | str:
        """The entry for an attempt on one of the owner's devices, or why there is none; that completes "it ...".

        Call it before the changes are applied, since they may replace the inputs.
        """
        request = unpack(run.packed, RunRequest)
        if obstacle := _find_obstacle(request, reply):
            return obstacle
        assert reply.observations is not None
        named_variables = find_session_names(b" ".join(map(os.fsencode, (*run.sources, *run.requested_variables))))
        try:
            by_content = is_by_content(run.cache_by, self._environment)
            found = RunDependencies(request, reply, kinds, is_by_content=by_content)
            return found.find_obstacle(set(re.findall(r"[\w-]+", " ".join(run.sources)))) or CachedRun(
                key=self._make_key(request),
                settings=self._find_settings(request).summarize(named_variables),
                paths=found.list_paths(),
                listings=sorted(set(found.list_listings()), key=lambda listing: listing.path),
                sought_modules=frozenset(),
                is_by_content=by_content,
                tool_state=found.tool_state,
                omitted=reply.observations.omitted,
                reply=RunReply(
                    seconds=reply.seconds,
                    stdout=reply.stdout,
                    stderr=reply.stderr,
                    changes=reply.changes,
                    stdin_used=reply.stdin_used,
                ),
            )
        except ViewFaultError as error:
            return str(error)
        except (OSError, ValueError, LookupError) as reason:
            return f"has inputs that cannot be checked ({reason})"


def store_run(run: CachedRun) -> str:
    """Add an entry. Returns why that has failed, if it has."""
    data = encode_run(run)
    if IS_DEBUGGING:
        log_debug("storing %s, which depends on %s", run.key, list(run.paths))
    try:
        run_store.add_variant(run.key, digest_of(data)[:_NAME_BYTES].hex(), data)
    except OSError as reason:
        return f"could not be stored ({reason.strerror})"
    return ""


def _find_obstacle(request: RunRequest, reply: RunReply) -> str:
    if reply.failure or reply.left_processes:
        return "failed" if reply.failure else "left processes running"
    if request.attachment and request.attachment.streams_input and reply.stdin_used:
        return "read input that was not known at its start"
    if request.live:
        return "has live files, which are no part of its result"
    if request.local_paths:
        return "has local paths, whose use is not seen"
    if reply.inputs is None or reply.observations is None or reply.observations.fault:
        return f"was not traced on {reply.device}"
    if reply.inputs.obstacle or reply.inputs.format in USABLE_FORMATS:
        return reply.inputs.obstacle
    return f"ran on {reply.device}, which has another version of meshwit"
