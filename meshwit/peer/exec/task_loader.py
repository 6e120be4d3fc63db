"""Loads the task of a step in a worker process: imports its controllers, and makes the task a function.

The peer that started this process names the controllers, as `module:class` from its own registry. Nothing that came
over a network chooses what is imported.
"""

import contextlib
import os
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

import meshwit
from meshwit.codec import Codec, ColumnTable, WireType
from meshwit.files.access_log import TASK_ENTRIES
from meshwit.files.blob_store import BlobStore
from meshwit.files.live_output import SCRATCH_FOLDERS
from meshwit.files.output_capture import Capture
from meshwit.files.overwrite_protection import RunStart
from meshwit.files.unpacked_modules import ABOVE, MODULES, unpack_modules
from meshwit.lazy import lazy_module
from meshwit.model.job_variables import CallerEnvironment, adopt_variables
from meshwit.peer.exec.dedicated.sandbox_blobs import LayeredStore
from meshwit.peer.exec.messages import UnfitWorkerError
from meshwit.peer.exec.progress_page import report_progress
from meshwit.peer.exec.task_threads import THREADS
from meshwit.peer.exec.task_wrappers import load_wrapped
from meshwit.plugins.argument_copies import expect_copies
from meshwit.plugins.context import Context, leave_scratch
from meshwit.plugins.controller import Controller
from meshwit.plugins.packages import (
    ControllerPackage,
    first_package_change,
    package_of,
    with_change_warning,
)
from meshwit.plugins.registry import Registry, load_controller
from meshwit.pycall.pickling.array_buffers import list_memory_folders
from meshwit.pycall.pickling.by_value import FUNCTIONS
from meshwit.pycall.pickling.call_loading import CallLoading
from meshwit.pycall.worker.breakpoints import explain_breakpoint
from meshwit.pycall.worker.caller_settings import CallerSettings
from meshwit.pycall.worker.connection_watch import ConnectionWatch
from meshwit.pycall.worker.conventions.adoption import Conventions
from meshwit.pycall.worker.dropped_variables import watch_variables
from meshwit.pycall.worker.file_guard import ForeignFiles
from meshwit.pycall.worker.import_effects import ImportEffects
from meshwit.pycall.worker.journalling.change_watch import ChangeWatch
from meshwit.pycall.worker.journalling.journalled_job import JournalledJob
from meshwit.pycall.worker.loaded_code import LoadedCode
from meshwit.pycall.worker.package_watch import PACKAGE_WATCH
from meshwit.pycall.worker.task_multiprocessing import TaskMultiprocessing
from meshwit.pycall.worker.viewed_calls import ViewedCalls
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    from meshwit.pycall.worker import file_accesses, folder_mirror, input_watch
    from meshwit.workspace.copies import folder_copy as workspaces
else:
    workspaces = lazy_module("meshwit.workspace.copies.folder_copy")
    file_accesses = lazy_module("meshwit.pycall.worker.file_accesses")
    input_watch = lazy_module("meshwit.pycall.worker.input_watch")
    folder_mirror = lazy_module("meshwit.pycall.worker.folder_mirror")


class WorkerEnvironment(Codec):
    """The controllers, types and stores of one worker process. It is also the codec for the types of its controllers.

    Args:
        setup: `blobs` and `scratch`, folders; `roots`, folders that activities may use; `tags`, the controller for each
            wire tag; optionally `packages` of the controllers and the version of `meshwit`, as the peer loaded them.
    """

    def __init__(self, setup: Mapping[str, Any]) -> None:
        self._stores = [Path(setup[each]) for each in ("blobs", "inputs") if each in setup]  # a sandbox has both
        self._blobs = LayeredStore(*self._stores) if "inputs" in setup else BlobStore(self._stores[0])
        super().__init__([self._blobs.wire_type()])
        self._scratch = Path(setup["scratch"])
        SCRATCH_FOLDERS.append(self._scratch)
        self.context = self.context_of(setup["roots"])
        self._tags: dict[str, str] = setup["tags"]
        self._packages = msgspec.convert(setup.get("packages", {}), dict[str, ControllerPackage])
        self._peer_version: str = setup.get("meshwit", meshwit.__version__)
        self._changes: dict[str, str] = {}
        self._controllers: dict[str, Controller] = {}
        self.registry = Registry(())
        self._tenant = self._folder = ""
        self._path: list[str] = []
        self._calling: Mapping[str, Any] = {}
        self._code = LoadedCode()
        self._multiprocessing: TaskMultiprocessing | None = None
        self._settings = CallerSettings()
        self._conventions = Conventions()
        self.import_effects = ImportEffects()
        self._variables = dict(os.environ)
        self._gpu_variables: dict[str, str] = {}
        self._umask = SYSTEM.umask()
        self._caller_environment = CallerEnvironment()
        self.foreign_files: ForeignFiles | None = None
        self.inputs: input_watch.InputWatch | None = None
        ViewedCalls.connect(self._scratch)

    def journalled(self, function: Callable[[Any], Any], job: JournalledJob) -> Callable[[Any], Any]:
        """Wrap a function that works directly on its caller's files, so that `undo` covers its changes."""
        if (watch := ChangeWatch.current) is None:
            own = [*self._stores, *list_memory_folders(), self._scratch]
            watch = ChangeWatch(own, lambda: self.inputs.unobserved() if self.inputs else contextlib.nullcontext())
        return watch.watched(function, job)

    def use_gpus(self, gpus: list[str]) -> None:
        """Restrict this process and its children to these GPUs, whatever its caller's environment says."""
        self._gpu_variables = {
            "CUDA_VISIBLE_DEVICES": ",".join(gpus),
            "CUDA_DEVICE_ORDER": self._variables.get("CUDA_DEVICE_ORDER", "PCI_BUS_ID"),  # as the driver lists them
        }
        os.environ.update(self._gpu_variables)

    def adopt_caller(
        self, calling: Mapping[str, Any], cores: int = 0, access: folder_mirror.FolderAccess | None = None
    ) -> None:
        """Adopt the state of this process's one caller; see `pycall.caller_context`."""
        self._set_environment(CallerEnvironment())
        self._calling = {}  # a failure leaves a mix of two states
        self._become(calling, cores, access)
        self._calling = calling

    def _become(self, calling: Mapping[str, Any], cores: int, access: folder_mirror.FolderAccess | None) -> None:
        stored = calling.get("stored", {})
        calling = {**calling, **{name: self._blobs.view(hash) for name, (hash, _) in stored.items()}}
        if calling.get("separate_stderr"):
            Capture.current.separate_stderr()
        self._use_environment(calling)
        if calling.get("traces_inputs") and self.inputs is None:
            self.inputs = input_watch.InputWatch([*self._stores, *list_memory_folders()], self._scratch)
        self._use_folders(calling)
        if calling.get("system"):
            self._conventions.follow(calling["system"], self.foreign_files)
        PACKAGE_WATCH.adopt(calling, self.packages_loaded)
        if self._multiprocessing is None:
            self._multiprocessing = TaskMultiprocessing(
                calling.get("authkey", b""), self.foreign_files, self._conventions
            )
        if not self._tenant:  # settings and the initializer may import libraries
            THREADS.limit_fixed_pools(cores)
            sys.breakpointhook = explain_breakpoint
        self._code.take(calling.get("sources", {}), calling.get("removed", {}))
        if self.inputs is not None:
            self.inputs.start(calling)
        self._settings.take(calling)
        self.import_effects.take(calling.get("imports", ()))
        if calling["initializer"] and not self._tenant:
            with self.foreign_files.initializing(access) if self.foreign_files else contextlib.nullcontext():
                FUNCTIONS.initialize(calling["initializer"])
        self._tenant = calling["tenant"]
        if self.inputs is not None:
            self.inputs.pause()

    def _use_folders(self, calling: Mapping[str, Any]) -> None:
        """Adopt the caller's folder and module path. An initializer's choice stands until the caller's changes."""
        if calling["folder"]:
            if calling["folder"] != self._folder:
                with contextlib.suppress(OSError):  # a folder that was removed since: files there fail with their names
                    os.chdir(calling["folder"])
                self._folder = calling["folder"]
            is_subprocess = calling.get("python") and calling["python"]["declared"]["is_subprocess"]
            path = [] if is_subprocess else calling["path"]  # the script may need another Python than its caller
        else:
            path = [str(unpack_modules(self._blobs, each, self._scratch)) for each in calling["modules"]]
            if self.foreign_files is None:
                workspace = workspaces.Workspace(self.context.cache, self._blobs, ABOVE)
                os.chdir(workspace.folder)
                needed = [*self._stores, *list_memory_folders(), self._scratch]
                files = file_accesses.FileAccesses(workspace, self._blobs)
                self.foreign_files = ForeignFiles(workspace.folder, needed, self._scratch / MODULES, files)
                threading.Thread(target=self.foreign_files.await_refusals, name="meshwit-refusals", daemon=True).start()
            self.foreign_files.stand_in(calling)
            self.foreign_files.outside.adopt(calling)
            self.foreign_files.allow(calling.get("local_paths", ()))
        if path != self._path:
            sys.path[:] = [*path, *(each for each in sys.path if each not in path)]
            self._path = path

    def with_caller_state(self, calling: Mapping[str, Any], function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Wrap a function to see its step's caller state, even when interleaved with later steps."""

        def call(item: Any) -> Any:
            if self._calling is not calling:
                self.adopt_caller(calling)
            return function(item)

        return call

    def _use_environment(self, calling: Mapping[str, Any]) -> None:
        """Apply the caller's environment variables, except paths when on another device."""
        wanted = dict(calling["environment"])
        if not calling["folder"]:
            wanted, dropped = adopt_variables(self._variables, wanted)
            watch_variables({name: value for name, value in dropped.items() if name not in wanted})
        self._set_variables(wanted)
        if calling.get("umask") is not None:
            os.umask(calling["umask"] & 0o077)

    def with_environment(self, given: CallerEnvironment, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
        """Wrap a function to see this environment, even when interleaved with other jobs."""

        def call(item: Any) -> Any:
            if self._caller_environment is not given:
                self._set_environment(given)
            return function(item)

        return call

    def _set_environment(self, given: CallerEnvironment) -> None:
        if self._caller_environment != given:
            self._set_variables(given.over(self._variables))
            os.umask(self._umask if given.umask is None else given.umask & 0o777)
        self._caller_environment = given

    def _set_variables(self, variables: Mapping[str, str]) -> None:
        wanted = {**THREADS.variables, **THREADS.fixed_variables, **variables, **self._gpu_variables}
        if wanted != dict(os.environ):
            os.environ.clear()
            os.environ.update(wanted)
            if hasattr(time, "tzset"):  # Windows has none
                time.tzset()
            THREADS.reconsider()

    def load(self, references: list[str]) -> None:
        """Load these controllers, with their activities and types.

        Raises:
            UnfitWorkerError: this process imports another version than the peer did.
            Exception: any error of a controller.
        """
        if meshwit.__version__ != self._peer_version:
            raise UnfitWorkerError(
                f"meshwit {meshwit.__version__} was installed since this peer started: restart the peer"
            )
        missing = [one for one in references if one not in self._controllers]
        if not missing:
            return
        self._set_environment(CallerEnvironment())  # a module would keep the secrets of one job for all others
        for reference in missing:
            self._controllers[reference] = self._import(reference)
        self.registry = Registry(self._controllers.values())
        for wire_type in self.registry.wire_types():
            self.register(wire_type)

    def _import(self, reference: str) -> Controller:
        """Import a controller and check that its package matches the peer's. Imports are permanent, so a mismatched
        process stays unusable."""
        package = package_of(reference)
        try:
            return load_controller(reference)
        finally:
            change = self._changes[package] = self._changes.get(package) or first_package_change(
                [reference], self._packages
            )
            if change:
                raise UnfitWorkerError(change)

    @property
    def packages_loaded(self) -> set[str]:
        """The packages of the loaded controllers that do not ship with meshwit."""
        return {package_of(reference) for reference in self._controllers} - {meshwit.__name__}

    def list_packages(self, references: Iterable[str]) -> list[ControllerPackage]:
        """The installed packages of these controllers, as the peer found them, without meshwit."""
        names = {package_of(each) for each in references} - {meshwit.__name__}
        return [package for name, package in self._packages.items() if name in names]

    def tagged(self, tag: str) -> WireType:
        """The type of a wire tag; loads its controller if needed."""
        if tag in self._tags and self._tags[tag] not in self._controllers:
            self.load([self._tags[tag]])
        return super().tagged(tag)

    def context_of(
        self,
        roots: Iterable[str],
        functions: Iterable[str] | None = (),
        *,
        pickles: bool = False,
        own: bool = False,
        led_on: bool = False,
        for_program: bool = False,
        cores: int = 0,
        start: tuple[str, int, bool] | None = None,
    ) -> Context:
        """The context for a step whose activities may use these folders and functions."""
        folders = [Path(root) for root in roots]
        return Context(
            self._blobs,
            folders,
            self._scratch,
            functions=functions,
            pickles=pickles,
            own=own,
            led_on=led_on,
            for_program=for_program,
            cores=cores,
            progress=report_progress,
            start=RunStart(*start) if start else None,
            ledger=TASK_ENTRIES.append,
        )

    def function_of(self, activity: str, form: int, context: Context | None = None) -> Callable[..., Any]:
        """The function of an activity's form, which returns values of the declared type.

        Args:
            activity: name of the activity.
            form: index of the form.
            context: passed to an activity that asks for one; by default that of the process.
        """
        code = self.registry.implementations[self.registry.offer.activities[activity].name, form]
        function, at, context = code.function, code.context_at, context or self.context
        if at is not None:
            inner, declared = function, self.registry.offer.activities[activity]

            def function(*values: Any) -> Any:
                leave_scratch()
                context.is_effect, context.reads_one_file = declared.effect, bool(declared.reads)
                return inner(*values[:at], context, *values[at:])

        if code.returns is None or (context.for_program and code.calls_function):  # a caller takes any value
            return function
        adopt, blobs = self.registry.offer.types[code.returns].adopt, self._blobs
        finished = function

        def checked(*values: Any) -> Any:
            result = finished(*values)
            try:
                return result if type(result) is ColumnTable else adopt(result, blobs)
            except ValueError as reason:
                raise TypeError(f"{activity} did not return a value of type {code.returns}: {reason}") from None

        return checked


_workshop: WorkerEnvironment | None = None


def make_codec(setup: Mapping[str, Any]) -> Codec:
    """The codec of this worker process."""
    global _workshop
    _workshop = WorkerEnvironment(setup)
    return _workshop


def _listed_function(
    listed: frozenset[str], function_of: Callable[[str, int], Callable[..., Any]], activity: str, form: int
) -> Callable[..., Any]:
    """The source of a job can call activities that its task does not declare."""
    if activity not in listed:
        raise PermissionError(f"this device does not lend {activity}")
    return function_of(activity, form)


def load(setup: Mapping[str, Any]) -> Callable[[Any], Any]:
    """The function of a step's task.

    Args:
        setup: `controllers` to load, the packed `task`, the `captured` values; optionally `roots`, folders that
            replace those of the process for this step, with `functions`, `pickles` and `own` as for a `Context`;
            `calling`, the fields of the `CallerContext` that this process works for; `cores` of each task;
            `journal`, the job under which `undo` finds what calls on the caller's device change;
            `loads_calls`, if it uses only `step_admission.LOADING_ACTIVITIES`;
            `surroundings`, the fields of those of the command that started a script. A borrower's step has
            `task` and `captured` in `borrowed`, and lists the only `activities` that it may call.
    """
    assert _workshop is not None
    sent = setup.get("borrowed", setup)
    if setup.get("gpus"):
        _workshop.use_gpus(setup["gpus"])
    calling = setup.get("calling")
    access = folder_mirror.FolderAccess(*setup["folder_access"]) if calling and setup.get("folder_access") else None
    if ViewedCalls.current is not None:
        ViewedCalls.current.begin(*setup["view_step"])
    job, watch = None, None
    if setup.get("watches_connections") and not (ViewedCalls.current and ViewedCalls.current.sees_connections):
        watch = ConnectionWatch.current or ConnectionWatch()
    is_remote_call = calling is not None and not calling["folder"]
    if calling is not None:
        adopt = partial(_workshop.adopt_caller, cores=setup.get("cores", 0), access=access)
        if setup.get("journal") and calling["folder"] and ViewedCalls.current is None:
            job = JournalledJob(setup["journal"], calling["name"], calling["folder"])
        with watch.loading(is_remote_call=is_remote_call) if watch else contextlib.nullcontext():
            (_workshop.journalled(adopt, job) if job else adopt)(calling)  # its initializer may open a log
    _workshop.load(setup["controllers"])
    roots = setup.get("roots")
    context = _workshop.context
    if roots is not None:
        context = _workshop.context_of(
            roots,
            setup.get("functions", ()),
            pickles=setup.get("pickles", False),
            own=setup.get("own", False),
            led_on=setup.get("led_on", False),
            for_program=calling is not None or setup.get("for_program", False),
            cores=setup.get("cores", 0),
            start=setup.get("start"),
        )
        context.plain_results = setup.get("plain_results", False)
        context.device, context.variables = setup.get("device", ""), setup.get("variables", {})
        context.job, context.view_access = setup.get("job", ""), setup.get("view_access")
        context.memory_bytes, context.memory_max_bytes = setup.get("memory", (0, 0))
        context.title = setup.get("title", "")
        context.is_remote = setup.get("is_remote", False)
    function_of = partial(_workshop.function_of, context=context)
    if "borrowed" in setup:
        context.may_run_programs = True
        function_of = partial(_listed_function, frozenset(setup["activities"]), function_of)
    function = load_wrapped(
        sent["task"],
        sent["captured"],
        _workshop.registry,
        function_of,
        context,
        _workshop,
    )
    if calling is not None and calling.get("imports"):
        function = _workshop.import_effects.before(function)
    if watch is not None:
        function = watch.watched(function, is_remote_call=is_remote_call)
    if _workshop.inputs is not None and calling is not None and ViewedCalls.current is None:
        function = _workshop.inputs.traced(
            function, is_caller_absent=not calling["serves_folder"] or calling["is_away"]
        )
    if _workshop.foreign_files is not None and calling is not None:
        function = _workshop.foreign_files.checked(PACKAGE_WATCH.checked(function), access)
    if ViewedCalls.current is not None:
        function = ViewedCalls.current.checked(function, *setup["view_step"])
        if _workshop.inputs is not None:  # the view knows a call's files only once it has checked them
            function = _workshop.inputs.traced(function, is_caller_absent=False)
    is_away = _workshop.foreign_files is not None or ViewedCalls.current is not None
    CallLoading.may_withdraw = is_away and setup.get("loads_calls", False)
    function = THREADS.limit_threads(function, setup.get("cores", 0))
    if calling is None:
        function = with_change_warning(function, _workshop.list_packages(setup["controllers"]))
        function = _workshop.with_environment(CallerEnvironment(**setup.get("surroundings", {})), function)
        expect_copies(sent["captured"], owner=function)
        return function
    function = _workshop.with_caller_state(calling, function)
    return _workshop.journalled(function, job) if job else function
