"""An executor's streams: send each call by the route that `pycall.routing` chooses, with the caller's state."""

import contextlib
import itertools
import logging
import os
import sys
import tempfile
import threading
import uuid
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import BrokenExecutor, Future
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.attempts.causes import DiscardReason
from meshwit.blob import Blob
from meshwit.client import session
from meshwit.client.connection.control_client import first_peer
from meshwit.client.connection.peer_files import keep_if_same_files
from meshwit.client.console import log_warning
from meshwit.client.executor import remote_streams
from meshwit.client.executor.call_durations import GROUPS_PER_SLOT, CallDuration, CallDurations
from meshwit.client.executor.call_groups import CallGroup
from meshwit.client.executor.calls_by_name import RepeatedCalls, SharedFunctions
from meshwit.client.executor.direct_calls import DirectCalls
from meshwit.client.executor.pool_sizes import oversubscribe, restrict_to_home
from meshwit.client.executor.task_limit import TaskLimit
from meshwit.client.local_fallback_notice import is_in_task, warn_unusable_members, warn_working_alone
from meshwit.client.streams import Stream
from meshwit.client.task_errors import exception_of, task_error
from meshwit.codec import CodecError
from meshwit.environments.caller import describe_caller, source_packages
from meshwit.environments.descriptions import CallerPython, DeclaredNeeds
from meshwit.environments.loaded_files import pack_loaded_files
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.lazy import lazy_module
from meshwit.model.item_labels import describe_call
from meshwit.model.job_options import JobOptions
from meshwit.outcome import TaskFault
from meshwit.peer.control.job_messages import OpenStream
from meshwit.peer.protocol.stream_needs import ItemLabel, StreamNeeds
from meshwit.plugins.discovery import installed
from meshwit.plugins.python import plain_value, with_own_arrays
from meshwit.pycall.assignments.capture import ASSIGNMENTS
from meshwit.pycall.buffer_bundles import BufferBundles
from meshwit.pycall.caller_context import CallerContext
from meshwit.pycall.caller_state.main_file import describe_main_file, refuse_during_main_import
from meshwit.pycall.caller_state.module_archive import MODULES
from meshwit.pycall.caller_state.module_settings import SETTINGS
from meshwit.pycall.caller_state.state_capture import (
    capture_ahead,
    capture_context,
    capture_imports,
    code_version,
    environment_version,
    own_module_names,
    settings_version,
)
from meshwit.pycall.folder_queries import locate
from meshwit.pycall.function_calls import PackedFunction, pack_call
from meshwit.pycall.large_functions import LargeFunctions
from meshwit.pycall.packed_functions import PackedFunctions
from meshwit.pycall.pickling.array_buffers import wrap_buffer
from meshwit.pycall.pickling.call_pickles import loaded, with_short_head
from meshwit.pycall.pickling.package_versions import loaded_packages
from meshwit.pycall.pickling_errors import annotate_pickling_error
from meshwit.pycall.program_imports import ProgramImports
from meshwit.pycall.routing import CallPattern, CallRoute, PoolFeatures, choose_route, import_name
from meshwit.pycall.shared_arrays import SharedArrays
from meshwit.pycall.worker.grouped_calls import FlatCalls
from meshwit.requirements.allowed_functions import requirement_for
from meshwit.workspace.file_view.availability import require_live_paths, require_local_paths

NO_PICKLE: Final = (
    "functions of a program, and values of types that are not native to meshwit, need pickle, which can run "
    "any code. Devices accept it from devices with the same owner (`meshwit mine`), or with `meshwit up "
    "--allow-pickle` on both, or in a sandbox with `meshwit up --sandbox`; "
    "`meshwit up --functions PACKAGE` allows a package's functions with numbers, "
    "strings, lists and arrays; meshwit.Executor(here=True) needs none of them"
)
NO_FUNCTION: Final = (
    "peers run functions only of packages that their owners allow, with `meshwit up --functions {package}`; "
    "meshwit.Executor(here=True) runs all functions in this process"
)
SAME_PYTHON: Final = f"python == {sys.version_info.major}.{sys.version_info.minor}"
FIELD_BYTES_MAX: Final = 4 * 1024 * 1024
"""Larger settings and initializers are sent as blobs: peer messages are limited to 16 MiB."""
_view_offer = lazy_module("meshwit.client.file_view_offer")
_shared_functions, _shared_durations = LargeFunctions(expects_repeats=False), CallDurations()
"""For the executors of `meshwit.map`, each of which makes only one map."""
_map_numbers = itertools.count(1)
_log = logging.getLogger("meshwit")
Call = tuple[tuple[Any, ...], dict[str, Any]]
"""Positional and keyword arguments."""


class CallForm(NamedTuple):
    """A serialization format for calls.

    Attributes:
        activity: runs the calls.
        arguments: its argument count; see `lang.runtime.item_calls`.
        needs: requirement for other peers, besides the activity's.
        hint: what to do if no peer can run it.
        is_internal: the functions are meshwit's own, and act on each peer's own environment.
    """

    activity: str
    arguments: int = 0
    needs: str = ""
    hint: str = ""
    is_internal: bool = False


BY_NAME: Final = "Python.Call"
PICKLED: Final = CallForm("Python.CallPickled", 2, hint=NO_PICKLE)
INTERNAL: Final = PICKLED._replace(is_internal=True)
CODE_PICKLED: Final = CallForm("Python.CallPickled", 2, SAME_PYTHON, NO_PICKLE)
BY_VALUE: Final = CallForm("Python.CallPickled", 3, SAME_PYTHON, NO_PICKLE)


@dataclass(slots=True)
class CallerSnapshot:
    """A snapshot of the caller.

    Attributes:
        version: covers its code, environment and settings.
        contexts: the snapshot as each call activity receives it, by activity name; filled lazily.
    """

    version: object = field(default_factory=lambda: (code_version(), environment_version(), settings_version()))
    contexts: dict[str, CallerContext] = field(default_factory=dict)


@dataclass(slots=True)
class CallSeries:
    """Calls that share one snapshot of the function and caller: a `map`, or a single call.

    Attributes:
        function: a callable or an activity name.
        copies: copy all arguments of later calls, even large arrays, since they may change before being sent.
        number: counts the caller's maps from 1; 0 until one of its calls is labelled.
        duration: learns from the tasks of a map, each of which makes `calls_per_task`.
        to_come: the calls that a map will submit after the present ones, as far as that is known.
    """

    function: Callable[..., Any] | str
    needs: StreamNeeds
    snapshot: CallerSnapshot = field(default_factory=CallerSnapshot)
    packed: PackedFunction | None = None
    copies: bool = False
    number: int = 0
    duration: CallDuration = field(default_factory=CallDuration)
    calls_per_task: int = 1
    to_come: int = 0

    def label(self, place: int | None, arguments: tuple[Any, ...] | None) -> ItemLabel:
        """The name of a call in the job's list of items. A single call has no place."""
        text = "" if arguments is None else describe_call(self.function, arguments)
        if place is None:
            return ItemLabel(0, 0, text)
        self.number = self.number or next(_map_numbers)
        return ItemLabel(self.number, place, text)


class CallStreams:
    """Routes an executor's calls to streams. Thread-safe.

    Args:
        here: use an in-process peer even if one runs on this device.
        tasks_max: concurrent tasks; see `pool_sizes` if they exceed the slots.
        initializer: called with its arguments in each process before its first task.
        per_process: calls after which a process is replaced; 0 for never.
        imports_main: each process imports the main file before that.
    """

    def __init__(
        self,
        *,
        here: bool,
        tasks_max: int | None,
        initializer: tuple[Callable[..., object], tuple[Any, ...]] | None,
        per_process: int = 0,
        imports_main: bool = False,
    ) -> None:
        refuse_during_main_import()
        self._main = describe_main_file() if imports_main else None
        self._main_names = self._main.names if self._main else frozenset()
        self._per_process = per_process
        self.tasks_max = tasks_max
        self._limit = None if tasks_max is None else TaskLimit(tasks_max)
        self._initializer = initializer
        self._pool = PoolFeatures(initializer is not None or imports_main, tasks_max is not None, per_process > 0)
        self.id = uuid.uuid4().hex
        """Worker processes clear function caches for each new id."""
        self.reuses_processes = False
        """True to share worker processes with the caller's other executors that set this."""
        self.declared: DeclaredNeeds | None = None
        """The needs of a script that the calls start, which replace those of this caller."""
        self.local_paths: tuple[bytes, ...] = ()
        """These are each device's own."""
        self.live_paths: tuple[bytes, ...] = ()
        """See `LivePaths.patterns`."""
        self.queue: JobOptions | None = None
        """Gives the calls a title and a place in the queue."""
        self.sent_python: CallerPython | None = None
        """The Python of an absent caller for whom this process stands in. No view can show it."""
        self.part_of = ""
        """See `OpenStream`."""
        self._lock = threading.Lock()
        self._streams: dict[tuple[CallForm, StreamNeeds], tuple[CallerSnapshot, Stream]] = {}
        """Each stream with the caller snapshot it was opened for."""
        self._former: list[Stream] = []
        self._peer = None if here or is_in_task() else first_peer()
        if self._peer is not None:
            warn_unusable_members(self._peer.folder, self._peer.mesh)
        elif not (here or is_in_task()):
            warn_working_alone()
        self._peer = keep_if_same_files(self._peer, log_warning)
        self._blobs = BlobStore(user_folder())
        self._arrays = SharedArrays(self._blobs, here=self.here)
        self._bundles = BufferBundles(self._blobs, self._arrays.put)
        self._functions = PackedFunctions(self._pack_function)
        self._large_functions = LargeFunctions(expects_repeats=True)
        self._codec = installed().codec(self._blobs.wire_type())
        self._durations = CallDurations()
        self._has_other_members = False
        self._own_slots = 0
        self._shared = SharedFunctions()
        self._broken = ""
        self._closed = False
        SETTINGS.invalidate_cache()

    @property
    def here(self) -> bool:
        """True if a peer in this process runs all calls."""
        return self._peer is None

    @property
    def is_used(self) -> bool:
        """True once calls may have been sent."""
        return bool(self._streams)

    @property
    def broken(self) -> str:
        """Reason why no call can run any more; may be empty."""
        return self._broken

    @property
    def slots(self) -> int:
        """Number of pickled calls that can run at the same time."""
        return self._stream(PICKLED, StreamNeeds()).slots

    def count_processes(self, needs: StreamNeeds) -> int:
        """How many calls with these needs run at a time, as far as devices and cores decide it."""
        if self.tasks_max is not None:
            return self.tasks_max
        of_one_core = msgspec.structs.replace(needs, resources=msgspec.structs.replace(needs.resources, cores=0))
        return max(1, self._stream(PICKLED, of_one_core).slots // (needs.resources.cores or 1))

    def call_function(self, series: CallSeries, calls: list[Call], places: Sequence[int] = ()) -> list[Future[Any]]:
        """Run function calls; `places` are their `map` indices. Unpicklable calls fail. Raises RuntimeError once
        closed."""
        function = series.function
        if not callable(function):
            raise TypeError(f"{type(function).__name__} is not a function")
        pattern = CallPattern.SINGLE if len(calls) == 1 and not places else CallPattern.MAP
        route = choose_route(
            pattern, self._pool, series.needs.retries, lambda: self._can_call_by_name(function, series.needs, calls)
        )
        if route is CallRoute.BY_NAME:
            return self._call_by_name(series, calls, places)
        self._check_open()
        try:
            packed = series.packed = series.packed or self._functions.packed(function)
        except Exception as reason:  # pickle can raise anything
            annotate_pickling_error(reason, function, main_names=self._main_names)
            return [_failed_future(reason) for _ in calls]
        form = self._form_for(packed)
        found = [self._pack(function, packed, call, always_code=form is BY_VALUE) for call in calls]
        pickles = itertools.chain([packed.code], (each[0] for each in found if isinstance(each, tuple)))
        stream = self._stream(form, self._restrict(series.needs, pickles), series.snapshot)
        self._arrays.share([each[1] for each in found if isinstance(each, tuple)])
        for at, item in enumerate(found):
            if isinstance(item, tuple) and len(item[1]) > 1:
                found[at] = *self._bundles.bundle(item[0], item[1]), *item[2:]
        for buffers in (each[1] for each in found if series.copies and isinstance(each, tuple)):
            buffers[:] = [each if isinstance(each, Blob) else memoryview(bytes(each)) for each in buffers]
        shortcut = stream.shortcut if route is CallRoute.DIRECT and isinstance(found[0], tuple) else None
        if shortcut is not None and (future := shortcut.submit(found[0])):
            return [future]
        for buffers in (item[1] for item in found if isinstance(item, tuple) and item[1]):
            buffers[:] = map(wrap_buffer, buffers)
        good = [at for at, each in enumerate(found) if isinstance(each, tuple)]
        places = [places[at] for at in good] if places else ()
        labels = self._label(series, [calls[at] for at in good], places)
        on_timed = partial(series.duration.note, calls=series.calls_per_task) if places else None
        items = [found[at] for at in good]
        submitted = iter(stream.submit_many(items, places, labels, on_timed, to_come=series.to_come))
        return [next(submitted) if isinstance(each, tuple) else each for each in found]

    def capture(self, series: CallSeries) -> None:
        """Take the function's globals and the caller's state now, for later calls. Raises pickling errors."""
        if callable(series.function):
            series.packed = series.packed or self._functions.packed(series.function)
            self._stream(self._form_for(series.packed), series.needs, series.snapshot)

    def find_duration(self, function: Callable[..., Any] | str) -> CallDuration:
        """Return what earlier maps have shown about the calls of a function."""
        return (_shared_durations if self.reuses_processes else self._durations).find(function)

    def plan_groups(self, series: CallSeries, count: int | None) -> int:
        """Return the size of groups for a new map of so many calls; 0 if those should go one by one."""
        if not (size := series.duration.group_size):
            return 0
        try:
            self.capture(series)
            assert series.packed is not None
            slots = self._stream(self._form_for(series.packed), series.needs, series.snapshot).slots
        except Exception:  # one by one, each call gets its own error
            return 0
        if count is not None:
            size = min(size, count // (GROUPS_PER_SLOT * min(slots, self.tasks_max or slots)))
        return size if size > 1 else 0

    def call_group(self, series: CallSeries, calls: FlatCalls, first: int) -> CallGroup | None:
        """Run `map` calls from index `first` as one task; None if they must run individually."""
        packed = series.packed
        if packed is None:  # its earlier calls were not pickled
            return None
        route = choose_route(CallPattern.SHORT_MAP, self._pool, series.needs.retries)
        if route is not CallRoute.GROUPED:
            return None
        try:
            form = self._form_for(packed)
            stream = self._stream(form, series.needs, series.snapshot)
            if stream.has_own_files:  # a group would hide those from the forecast
                return None
            return CallGroup(
                stream,
                packed,
                calls,
                first,
                with_code=form is BY_VALUE,
                label=series.label,
                on_timed=series.duration.note,
            )
        except Exception:  # one by one, each call gets its own error
            return None

    def call_activity(self, series: CallSeries, calls: list[Call], places: Sequence[int] = ()) -> list[Future[Any]]:
        """Run calls of an activity, with `places` as for functions. Raises TypeError, ValueError, RuntimeError."""
        name = str(series.function)
        if any(named for _, named in calls):
            raise TypeError(f"the activity `{name}` takes positional arguments only")
        counts = {len(args) for args, _ in calls}
        if len(counts) != 1 or 0 in counts:
            raise ValueError(f"`{name}` cannot be called without an argument here")
        count = counts.pop()
        items = [args[0] if count == 1 else args for args, _ in calls]
        stream = self._stream(CallForm(name, 0 if count == 1 else count), series.needs)
        return self._submit_native(stream, series, items, calls, places)

    def call_pickled(self, call: bytes, buffers: list[memoryview], needs: StreamNeeds) -> Future[Any]:
        """Run a call that is already pickled. Raises RuntimeError once closed."""
        stream = self._stream(PICKLED if b"cloudpickle" not in call else CODE_PICKLED, self._restrict(needs, [call]))
        call, buffers = with_short_head(call, buffers)
        sent: list[Any] = [*buffers]
        self._arrays.share([sent])
        call, sent = self._bundles.bundle(call, sent)
        return stream.submit_many(
            [(call, [*map(wrap_buffer, sent)])], labels=() if self.here else [ItemLabel(0, 0, "")]
        )[0]

    @property
    def job(self) -> str:
        """The id under which a peer lists the calls; empty without a peer, or before the first call."""
        with self._lock:
            return next((stream.id for stream in self._all_streams()), "")

    def announce(self, tasks: int) -> Stream:
        """Show that this many tasks are waiting, until the stream is closed. Clusters start peers for them."""
        stream = self._stream(INTERNAL, StreamNeeds())
        stream.report(total=tasks)
        return stream

    def preload(self, needs: StreamNeeds) -> None:
        """Have the devices import this program's packages, unless calls have shown which of them are needed."""
        with self._lock, contextlib.suppress(Exception):  # the first call will report the same
            if self._streams or self._closed or self._initializer or needs.resources.gpu_count:
                return
            context = capture_ahead(self.id)
            if ProgramImports.unpack(context.program_imports).stated:
                # A template in a view can fetch files only while a stream is open, so this one stays.
                self._former.append(self._open_stream(PICKLED, needs, CallerSnapshot(0, {PICKLED.activity: context})))

    def close(self, *, cancel_waiting: bool = False) -> None:
        """Stop accepting calls; `cancel_waiting` cancels unsent ones."""
        for stream in self._begin_close():
            if cancel_waiting:
                stream.cancel_waiting()
            stream.close()

    def cancel(self) -> None:
        """Stop accepting calls and cancel all pending and running ones."""
        for stream in self._begin_close():
            stream.cancel()

    def wait(self) -> None:
        """Wait for the end of all calls."""
        for _ in range(2):  # calls may move on to other streams
            for stream in self._all_streams():
                stream.wait()

    # --- inside ------------------------------------------------------------------------------------------------------

    def _pack_function(self, function: Callable[..., Any]) -> PackedFunction:
        known = _shared_functions if self.reuses_processes else self._large_functions
        return known.pack(function, self._blobs, self._main_names)

    def _restrict(self, needs: StreamNeeds, pickles: Iterable[object]) -> StreamNeeds:
        return needs if self.tasks_max is None or self.here else restrict_to_home(needs, pickles)

    def _label(self, series: CallSeries, calls: list[Call], places: Sequence[int]) -> list[ItemLabel]:
        numbered = () if self.here else itertools.zip_longest(places, calls)  # without a peer, nobody lists them
        return [series.label(place, call[0]) for place, call in numbered]

    def _can_call_by_name(self, function: Callable[..., Any], needs: StreamNeeds, calls: list[Call]) -> bool:
        if (peer := self._peer) is None or not self._shared.module_of(function, peer, needs):
            return False
        try:
            self._codec.encode(_named_items(function, calls))
        except CodecError:  # the arguments need pickle
            return False
        return True

    def _call_by_name(self, series: CallSeries, calls: list[Call], places: Sequence[int]) -> list[Future[Any]]:
        module = import_name(series.function).partition(":")[0]
        form = CallForm(BY_NAME, 3, requirement_for(module), NO_FUNCTION.format(package=module.partition(".")[0]))
        items = _named_items(series.function, calls)
        stream = self._stream(form, series.needs, series.snapshot)
        return self._submit_native(stream, series, items, calls, places)

    def _submit_native(
        self, stream: Stream, series: CallSeries, items: list[Any], calls: list[Call], places: Sequence[int]
    ) -> list[Future[Any]]:
        """Submit calls whose items are of native types, and so are not pickled."""
        items = self._copy_items(items) if series.copies else items
        return stream.submit_many(items, places, self._label(series, calls, places), to_come=series.to_come)

    def _all_streams(self) -> list[Stream]:
        return [*self._former, *(stream for _, stream in self._streams.values())]

    def _begin_close(self) -> list[Stream]:
        with self._lock:
            self._closed = True
            self._arrays.forget()
            self._bundles.forget()
            self._large_functions.forget()
            return self._all_streams()

    def _check_open(self) -> None:
        if self._closed:
            raise RuntimeError("cannot schedule new futures after shutdown: the executor has been shut down")
        if self._broken:
            raise BrokenExecutor(self._broken)

    def _copy_items(self, items: list[Any]) -> list[Any]:
        """Snapshot items of native types, since the stream encodes them later."""
        try:
            header, buffers = self._codec.encode(items)
        except CodecError, OSError:  # the stream gives each call its error
            return items
        return list(self._codec.decode(header, [bytes(each) for each in buffers]))

    def _form_for(self, packed: PackedFunction) -> CallForm:
        """Choose how a call is sent. Under a limit all calls take one form, since their stream counts the tasks."""
        if packed.code is not None or self.tasks_max is not None:
            return BY_VALUE
        is_ours = str(getattr(packed.by_reference, "__module__", "")).startswith("meshwit.")
        return INTERNAL if is_ours and self.declared is None else PICKLED

    def _pack(
        self, function: Callable[..., Any], packed: PackedFunction, call: Call, *, always_code: bool
    ) -> tuple[Any, ...] | Future[Any]:
        """The item for a call, or a future that has failed because it cannot be pickled."""
        try:
            head, buffers, *code = pack_call(packed, *call)
        except Exception as reason:
            return _failed_future(annotate_pickling_error(reason, function, *call, main_names=self._main_names))
        if always_code and not code:
            code = [None]
        return head, buffers, *code

    def _stream(self, form: CallForm, needs: StreamNeeds, snapshot: CallerSnapshot | None = None) -> Stream:
        snapshot = snapshot or CallerSnapshot()
        with self._lock:
            self._check_open()
            opened_for, stream = self._streams.get((form, needs), (snapshot, None))
            if stream is not None and not stream.has_ended and opened_for.version == snapshot.version:
                snapshot.contexts = opened_for.contexts
            else:
                if stream is not None:  # its functions may be older than the caller now
                    stream.close()
                    self._add_former(stream)
                former, stream = stream, self._open(form, needs, snapshot)
                if former is not None and former.pending and self.tasks_max is not None:
                    stream.begin_after(former)
                if self._peer is not None:
                    stream.successor = partial(self._open_here, form, needs, snapshot)
                    activity = installed().offer.activities.get(form.activity)
                    stream.repeatable = activity is None or not activity.once
                self._streams[form, needs] = snapshot, stream
            return stream

    def _open_here(self, form: CallForm, needs: StreamNeeds, snapshot: CallerSnapshot) -> Stream:
        """Open the in-process fallback stream for when the local peer is gone."""
        with self._lock:
            if self._peer is not None:
                self._peer = None
                _log.warning(
                    "the peer of this device has stopped: the program continues alone, "
                    "and its unfinished calls start again"
                )
            return self._open(form, needs, snapshot)

    def _open(self, form: CallForm, needs: StreamNeeds, snapshot: CallerSnapshot) -> Stream:
        if self.tasks_max is not None and form.activity == PICKLED.activity and not form.is_internal:
            needs, stream = self._open_sized(form, needs, snapshot, self.tasks_max)
        else:
            stream = self._open_stream(form, needs, snapshot)
        stream.hint = form.hint
        stream.tasks_max, stream.limit = self.tasks_max or stream.tasks_max, self._limit
        if form.activity == PICKLED.activity:
            stream.convert = partial(_unpickle, arrays=self._arrays) if self._has_other_members else _unpickle
            stream.fault = self._task_exception
            if choose_route(CallPattern.SINGLE, self._pool, needs.retries) is CallRoute.DIRECT:
                stream.shortcut = DirectCalls(stream, partial(self._open_local_stream, form, needs, snapshot))
        elif form.activity == BY_NAME:
            stream.convert = with_own_arrays
            stream.instead = RepeatedCalls(self._shared, partial(self._open_for_repeats, needs, snapshot)).rerun
        return stream

    def _open_sized(
        self, form: CallForm, needs: StreamNeeds, snapshot: CallerSnapshot, size: int
    ) -> tuple[StreamNeeds, Stream]:
        """Open a stream on which `size` calls run at a time. Only an open stream shows how many slots it has."""
        needs = self._restrict(needs, [self._find_context(form, snapshot).initializer])
        stream = self._open_stream(form, needs, snapshot)
        # In a large mesh, a new stream knows only the first few devices.
        slots = stream.slots if needs.requires else max(stream.slots, self._own_slots)
        if shared := oversubscribe(needs, size, slots, self._peer):
            stream.close()
            needs, stream = shared, self._open_stream(form, shared, snapshot)
            stream.window_min = size
        return needs, stream

    def _open_for_repeats(self, needs: StreamNeeds, snapshot: CallerSnapshot) -> Stream:
        """A stream of pickled calls, also if the executor is shut down by now."""
        stream = self._open(PICKLED, needs, snapshot)
        with self._lock:
            self._add_former(stream)
        return stream

    def _add_former(self, stream: Stream) -> None:
        """Keep a stream for `wait` and `cancel`, and drop those that have ended. The caller holds the lock."""
        self._former = [*(each for each in self._former if not each.wait(0)), stream]

    def _open_local_stream(self, form: CallForm, needs: StreamNeeds, snapshot: CallerSnapshot) -> Stream:
        """A stream to this device alone."""
        if self._peer is not None:
            name = next(each.name for each in self._peer.peers() if each.me)
            here = f'peer == "{name}"'
            needs = msgspec.structs.replace(
                needs, requires=f"({needs.requires}) and {here}" if needs.requires else here
            )
        return self._open_stream(INTERNAL if form.is_internal else PICKLED, needs, snapshot)

    def _open_stream(self, form: CallForm, needs: StreamNeeds, snapshot: CallerSnapshot) -> Stream:
        calling = self._find_context(form, snapshot) if form.activity.casefold().startswith("python.") else None
        if calling and form.activity == PICKLED.activity and not form.is_internal and (self._peer or self.declared):
            sends_bytecode = form.needs == SAME_PYTHON or self._pool.initializer or ASSIGNMENTS.has_bytecode()
            python = describe_caller(own_module_names(), self.declared, sends_bytecode=sends_bytecode)
            members, uses_gpu = self._peer.peers() if self._peer else [], bool(needs.resources.gpu_count)
            view = _view_offer.offer_python(needs.requires, members, python, uses_gpu=uses_gpu) if members else None
            if self.sent_python is not None:
                python, view = self.sent_python, None
            calling = msgspec.structs.replace(
                calling, python=python, view=view, local_paths=self.local_paths, process=os.getpid()
            )
            self._has_other_members = len(members) > 1
            self._own_slots = sum(each.slots for each in members if each.state == "alive" and (each.own or each.me))
            if view is not None and self._has_other_members:
                calling = msgspec.structs.replace(calling, loaded_files=pack_loaded_files())
        if self._peer is None:
            return session.open_stream(form.activity, form.arguments, needs, calling)
        for_live = ""
        if calling and self.live_paths and not form.is_internal:
            calling = msgspec.structs.replace(calling, live_paths=self.live_paths)
            for_live = require_live_paths(calling.view.terms if calling.view else None)
            if calling.view is None and not self.is_used:
                _log.warning("these calls have live files but no file view, so they run only on this device")
        parts = needs.requires, form.needs, require_local_paths(self.local_paths), for_live
        requires = " and ".join(f"({part})" for part in parts if part)
        asked = OpenStream(
            activity=form.activity,
            arguments=form.arguments,
            requires=requires,
            retries=needs.retries,
            resources=needs.resources,
            calling=calling and store_large_fields(calling, self._blobs),
            queue=self.queue,
            part_of="" if form.is_internal else self.part_of,
        )
        return remote_streams.open_stream(self._peer, asked, self._codec)

    def _find_context(self, form: CallForm, snapshot: CallerSnapshot) -> CallerContext:
        if form.activity not in snapshot.contexts:
            snapshot.contexts[form.activity] = self._describe_caller(form)
        return snapshot.contexts[form.activity]

    def _describe_caller(self, form: CallForm) -> CallerContext:
        """Describe the caller. Only devices that run pickled calls get its modules."""
        archive = MODULES.current() if self._peer is not None and form.activity == PICKLED.activity else b""
        modules = [self._store_modules(archive)] if archive else []
        context = capture_context(
            self._initializer,
            self.id,
            [(blob.hash, blob.size) for blob in modules],
            loaded_packages() if self._peer is not None and form.activity == PICKLED.activity else None,
            self._per_process,
            reuses_processes=self.reuses_processes,
            main=self._main,
        )
        if form.activity == PICKLED.activity and self.declared is None:
            imports = capture_imports(context, imports_main=self._main is not None)
            context = msgspec.structs.replace(context, program_imports=imports)
        if self._peer is None:
            return context
        identity, sources = locate(tempfile.gettempdir()).identity, source_packages() if context.packages else {}
        return msgspec.structs.replace(context, temporary_identity=identity, source_packages=sources)

    def _store_modules(self, archive: bytes) -> Blob:
        """Store the caller's module archive for other devices. If the disk is full they get none and cannot help."""
        try:
            return self._blobs.put(archive)
        except OSError as reason:
            _log.warning("other devices do not get the modules of this program: %s", reason)
            return self._blobs.handle(archive)

    def _task_exception(self, fault: TaskFault) -> BaseException:
        """The exception of a task that failed; an initializer that fails breaks the executor."""
        if fault.pickled:
            return exception_of(*loaded(fault.pickled, ()))
        discard = fault.discard
        if discard and discard.reason is DiscardReason.UNSENT and any(map(os.path.isabs, discard.paths)):
            remedy = "for data that the workers have themselves, pass its folder to `Executor` in `local`"
            fault = msgspec.structs.replace(fault, message=f"{fault.message}; {remedy}")
        if not self._pool.initializer or fault.kind != "unloadable":
            return task_error(fault)
        if not self._broken:
            self._broken = fault.message
            logging.getLogger("concurrent.futures").critical("%s\n%s", self._broken, fault.traceback)
        return BrokenExecutor(self._broken)


def store_large_fields(context: CallerContext, blobs: BlobStore) -> CallerContext:
    """The caller's description for a peer message, with large fields as blobs."""
    for name in ("settings", "values", "initializer"):
        if len(data := getattr(context, name)) > FIELD_BYTES_MAX:
            blob = blobs.put(data)
            stored = context.stored | {name: (blob.hash, blob.size)}
            context = msgspec.structs.replace(context, stored=stored, **{name: b""})
    return context


def _named_items(function: object, calls: list[Call]) -> list[Any]:
    name = import_name(function)
    return [(name, list(args), named or None) for args, named in calls]


def _failed_future(reason: Exception) -> Future[Any]:
    future: Future[Any] = Future()
    future.set_exception(reason)
    return future


def _unpickle(outcome: Any, arrays: SharedArrays | None = None) -> Any:
    """The value of a pickled call. Raises the exception of the function."""
    if len(outcome) == 2:  # see `allowed_functions.PLAIN`
        return plain_value(outcome[1])
    good, head, buffers = outcome
    if arrays is not None:
        arrays.note_result(buffers)
    value = loaded(head, buffers)
    if good:
        return value
    raise exception_of(*value)
