"""Turns a function and its inputs into a stored job: one Grid step over pickled calls."""

import contextlib
import io
import os
import re
import sys
import tempfile
import uuid
import zipfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from types import FunctionType
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.blob import Blob
from meshwit.client import session
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.package_sending import WheelSending
from meshwit.client.delivery.sending_ahead import store_details
from meshwit.client.executor.call_streams import SAME_PYTHON, store_large_fields
from meshwit.client.executor.map_results import MapDetails
from meshwit.client.executor.map_sending import add_map_folder, add_map_software, expand_inputs, is_named_input
from meshwit.client.file_view_offer import offer_python
from meshwit.client.jobs.job_placement import JobRequest, detach_on_mesh
from meshwit.client.jobs.option_keywords import pin_home
from meshwit.client.mesh import no_peer_error
from meshwit.codec import Codec
from meshwit.environments.caller import describe_caller, source_packages
from meshwit.environments.descriptions import BUILDS_ENVIRONMENTS, THIS_PYTHON
from meshwit.environments.inventory import inventory_of
from meshwit.environments.loaded_files import pack_loaded_files
from meshwit.environments.sent_packages import pin_portable
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.runtime.command_dependencies import Retracer
from meshwit.lang.runtime.commands import StepCommand
from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.model.item_labels import describe_call
from meshwit.model.job_options import JobOptions
from meshwit.named_paths.python_values import find_function_paths, find_paths, is_input, list_spellings
from meshwit.peer.delivery.stored_callers import ReusedResults
from meshwit.peer.protocol.stream_needs import parse_needs
from meshwit.pycall.assignments.capture import ASSIGNMENTS
from meshwit.pycall.call_inputs import InputChains
from meshwit.pycall.caller_state.module_archive import MODULES
from meshwit.pycall.caller_state.module_settings import SETTINGS
from meshwit.pycall.caller_state.process_settings import PROCESS_SETTINGS
from meshwit.pycall.caller_state.state_capture import capture_context, own_module_names
from meshwit.pycall.folder_queries import locate
from meshwit.pycall.function_calls import INLINE_BYTES_MAX, PackedFunction, dumps_with_files, pack_call, pack_function
from meshwit.pycall.pickling.call_pickles import with_short_head
from meshwit.pycall.pickling.fingerprints import describe_sent_classes, fingerprint_value
from meshwit.pycall.pickling.package_versions import loaded_packages
from meshwit.pycall.pickling.used_names import imported_packages, names_in
from meshwit.pycall.pickling_errors import annotate_pickling_error
from meshwit.workspace.file_view.availability import require_live_paths
from meshwit.workspace.path_stamps import hash_content, stamp_code

CALLS_MAX: Final = 1_000_000
"""All inputs are stored before the first call, so endless ones must be refused."""
INLINE_TOTAL_BYTES_MAX: Final = 64 * 1024 * 1024
"""The size limit of the calls in the job's specification. Beyond it, all but the shortest are blobs."""
KEEP_S: Final = 30 * 86_400.0
THE_FUNCTION: Final = "the function or a value that it uses"
_SHORT_BYTES: Final = 200
_ARGUMENTS: Final = re.compile(rb"argv|parse_\w*args")
_JOB: Final = "Calls"
_SCRIPT: Final = f"""Job:{_JOB}(Array:calls) {{
    ProcessingOptions:options = ProcessingOptions(OnError: "Skip", Requires: "{SAME_PYTHON} or {BUILDS_ENVIRONMENTS}");
    Grid.ForEach(call in calls, options) => Python.CallStored(call);
}}
"""


class MapSettings(NamedTuple):
    """The arguments of `meshwit.map` that are no job options."""

    initializer: tuple[Callable[..., object], tuple[Any, ...]] | None = None
    progress: bool = False
    keep_results: bool = False
    inputs: Iterable[str | os.PathLike[str]] = ()
    live_paths: tuple[bytes, ...] = ()


class MapSubmission:
    """A snapshot of a function, its inputs and its caller. Raises the errors of pickling, ValueError and OSError.

    Attributes:
        function, parts, globals, calls, installed: see `MapDetails`.
        archived: the content of each file among the caller's modules.
    """

    def __init__(
        self,
        function: Callable[..., Any],
        inputs: Iterable[tuple[Any, ...]],
        name: str,
        options: JobOptions,
        settings: MapSettings,
    ) -> None:
        self.name, self.options, self.folder = name, options, os.getcwd()
        self.settings = settings
        self.calls: list[bytes] = []
        self._store = BlobStore(user_folder())
        self._items: list[tuple[Any, ...]] = []
        self._inline_bytes = 0
        try:
            code = pack_function(function, self._store).code or dumps_with_files(function)
            self.parts = {THE_FUNCTION: fingerprint_value(function)}
        except Exception as reason:  # pickle can raise anything
            raise annotate_pickling_error(reason, function) from None
        self._code = code if isinstance(code, Blob) else self._store.put(code)
        initializer, initargs = settings.initializer or (None, ())
        shared = [*find_function_paths(function), *find_function_paths(initializer), *find_paths(initargs)]
        self._inputs = {*expand_inputs(settings.inputs), *filter(is_named_input, map(os.path.expanduser, shared))}
        self._mentioned = set(shared)
        self._shared_names = {name for path in shared for name in list_spellings(path, self.folder)}
        for arguments in inputs:
            if len(self.calls) >= CALLS_MAX:
                raise ValueError(f"a stored map takes at most {CALLS_MAX:,} items: pass them in batches")
            try:
                self._add_call(describe_call(function, arguments), arguments)
            except Exception as reason:
                raise annotate_pickling_error(reason, function, arguments, {}) from None
        self._python = describe_caller(own_module_names(), None, sends_bytecode=True)
        self._imports = set(self._python.imported)
        for called in (function, initializer):
            self._imports.add(str(getattr(called, "__module__", "")).partition(".")[0])
            self._imports |= imported_packages(called.__code__) if isinstance(called, FunctionType) else set()
        self.parts |= {name: fingerprint_value(part) for name, part in self._describe_program().items()}
        self.function = fingerprint_value(sorted(self.parts.items()))
        self.globals = _fingerprint_globals(function)
        packages = inventory_of(self._python.folders).packages.values()
        self.installed = [package.info.name for package in packages]
        self.installed += [package.pin.digest for package in packages if package.read("direct_url.json")]

    def mentions(self, word: bytes) -> bool:
        """Whether a word occurs in the function or in the caller's loaded modules."""
        modules = (data for name, data in self.archived.items() if _module_name(name) in sys.modules)
        return any(word in code for code in (self._code.read(), *modules))

    def _add_call(self, label: str, arguments: tuple[Any, ...]) -> None:
        limit = INLINE_BYTES_MAX if self._inline_bytes < INLINE_TOTAL_BYTES_MAX else _SHORT_BYTES
        head, buffers = pack_call(PackedFunction(), arguments, {})
        head, buffers = with_short_head(head, buffers, limit)
        parts = [self._store.put(buffer) if buffer.nbytes > limit else bytes(buffer) for buffer in buffers]
        self._inline_bytes += len(head) + sum(len(part) for part in parts if isinstance(part, bytes))
        self._mentioned.update(mentioned := find_paths(arguments))
        self._inputs.update(paths := list(filter(is_input, mentioned)))
        # A file that the function names too may be loaded once for all calls, so it is no item's own.
        names = {name for path in paths for name in list_spellings(path, self.folder)} - self._shared_names
        self._items.append((label, head, parts, self._code, b"\0".join(sorted(names))))
        self.calls.append(fingerprint_value(arguments))

    def _describe_program(self) -> dict[str, object]:
        """Take the caller's state, and return what of it can change results. Later imports are observed in calls."""
        SETTINGS.invalidate_cache()
        files, modules = {}, []
        if packed := MODULES.current():
            with zipfile.ZipFile(io.BytesIO(packed)) as archive:
                files = {name: archive.read(name) for name in archive.namelist()}
            modules.append((self._store.put(packed).hash, len(packed)))
        self.archived = files
        program = capture_context(
            self.settings.initializer, owner=uuid.uuid4().hex, modules=modules, packages=loaded_packages()
        )
        sources = {_module_name(name): data for name, data in files.items() if name.endswith(".py")}
        main_file = getattr(sys.modules["__main__"], "__file__", None) or ""
        self._program = msgspec.structs.replace(
            store_large_fields(program, self._store),
            environment={},
            authkey=b"",
            sources=sources | program.sources,  # the files may be edited before the job ends
            python=self._python,
            temporary_identity=locate(tempfile.gettempdir()).identity,
            source_packages=source_packages(),
            traces_inputs=True,
            live_paths=self.settings.live_paths,
            main_file=os.fsencode(main_file and os.path.realpath(main_file)),
        )
        loaded = {name: _stamp_module(name, data) for name, data in files.items() if _module_name(name) in sys.modules}
        # A notebook's kernel has other arguments at each start.
        reads_arguments = any(map(_ARGUMENTS.search, (self._code.read(), *(files[name] for name in loaded))))
        settings = [
            (setting.setter, setting.name, setting.value)
            for setting in PROCESS_SETTINGS.list_changed()
            if reads_arguments or setting.name != "argv"
        ]
        return {
            **loaded,
            **{f"`{path}`": value for path, value in ASSIGNMENTS.list_values().items()},
            "the version of Python": THIS_PYTHON,
            "the initializer": self.settings.initializer,
            "the data of your modules": (program.settings, program.values),
            "the program's settings or arguments": settings,
            "the imports of the main file": list(map(tuple, program.imports)),
        }

    def start(
        self, peer: ControlClient, reused: Mapping[int, Any], chains: InputChains, outdated: Sequence[int] = ()
    ) -> str:
        """Submit the job with these results of an earlier one, and return its id. Raises PeerError and OSError.

        Args:
            chains, outdated: see `MapDetails`.
        """
        program, options = session.compile(_SCRIPT, self.name), self.options
        me = peer.mesh().me
        uses_gpu = bool((needs := parse_needs(options)) and needs.resources.gpu_count)
        view = offer_python(options.requires, peer.peers(), self._python, uses_gpu=uses_gpu)
        view_arch = view.terms.arch if view and not options.is_unattended else ""
        wheels = WheelSending(peer, self._store, self._python, self._imports)
        wheels.add_used(view_arch)
        if options.is_unattended and not options.is_scheduled:  # only such a map can be protected
            wheels.add_others(view.terms.arch if view else "")
        results = self._store_reused(program, reused) if reused else []
        inputs = [*self._program.modules, *self._program.stored.values(), *results]
        terms, packages = wheels.complete(DeliveryTerms(JobKind.MAP, inputs=inputs, is_private=True))
        requires, files = options.requires, None
        if self.settings.live_paths:
            for_live = require_live_paths(view.terms if view else None)
            requires = f"({requires}) and ({for_live})" if requires else for_live
            terms = msgspec.structs.replace(terms, obstacle="its live files need this device")
        else:
            terms, files = add_map_folder(terms, self._inputs, self._mentioned, options, peer)
        if view and files and not options.is_scheduled:
            terms = add_map_software(terms, {*self._imports, *self._python.loaded})
        details = MapDetails(
            files=files,
            program=msgspec.structs.replace(self._program, loaded_files=pack_loaded_files() if view else b""),
            view=view,
            packages=packages,
            deferred=pin_portable(self._python, self._imports) if view_arch else [],
            reused=results[0][0] if results else "",
            function=self.function,
            calls=self.calls,
            installed=self.installed,
            classes=describe_sent_classes(),
            chains=chains,
            options=self.options,
            parts=self.parts,
            globals=self.globals,
            outdated=list(outdated),
        )
        terms = msgspec.structs.replace(terms, details=store_details(details))
        requires = pin_home(requires, me.name)
        queue = msgspec.structs.replace(self.options, requires=requires, title=self.options.title or self.name)
        fields = {"queue": queue, "delivery": terms, "keep_s": KEEP_S, "roots": [Path(self.folder)]}
        if (job := detach_on_mesh(JobRequest(program, program.jobs[_JOB], [self._items], options=fields))) is None:
            raise no_peer_error()
        return job

    def _store_reused(self, program: CompiledScript, reused: Mapping[int, Any]) -> list[tuple[str, int]]:
        """Return the blob of the `ReusedResults`, and then those to which their values refer."""
        requests = Retracer(program, _JOB, [self._items[:1]]).requests()
        path = next(request.path for request in requests if isinstance(request, StepCommand))
        header, buffers, blobs = Codec([self._store.wire_type()]).encode_with_blobs(list(reused.values()))
        return [store_details(ReusedResults(path, list(reused), bytes(header), list(map(bytes, buffers)))), *blobs]


def _fingerprint_globals(function: Callable[..., Any]) -> dict[str, bytes]:
    """The function's own fingerprint covers its globals. Those of the simple ones only serve to name a change."""
    parts = {}
    if isinstance(function, FunctionType) and function.__module__ == "__main__":
        for name in names_in(function.__code__):
            if isinstance(value := function.__globals__.get(name), int | float | str | Path | FunctionType):
                with contextlib.suppress(Exception):  # an attribute may share its name with a global that has no pickle
                    parts[name] = fingerprint_value(value)
    return parts


def _stamp_module(name: str, content: bytes) -> str:
    return stamp_code(content) if name.endswith(".py") else hash_content(content)


def _module_name(file: str) -> str:
    return re.sub(r"(/__init__)?\.[^/]*$", "", file).replace("/", ".")
