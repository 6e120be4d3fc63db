"""Loads a template, and serves it. Its stdin is the channel of a `fork_server`.

Before ("ready",), it may send ("unsafe", module, reason) and end. The argument of each request is a `ProgramStart`.
"""

import contextlib
import importlib
import os
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.files.output_capture import unbuffer_streams
from meshwit.lang.gc_pause import pause_collection
from meshwit.peer.exec.task_threads import THREADS
from meshwit.peer.forking.fork_server import ForkServer, adopt_streams, send_answer
from meshwit.peer.forking.import_inputs import ImportInputs
from meshwit.peer.forking.import_safety import ImportSafety
from meshwit.peer.forking.random_generators import RandomGenerators
from meshwit.peer.forking.template_choice import ProgramStart, TemplateOrder
from meshwit.system.mounting import launcher
from meshwit.system.mounting.forked_launcher import ForkedLauncher
from meshwit.workspace.file_view.call_protocol import CHANNEL_VARIABLE

_PROGRAMS_MAX: Final = 1000


class _Template:
    def __init__(self, channel: socket.socket, order: TemplateOrder) -> None:
        self._channel, self._order = channel, order
        self._changes = {order.program.token: ""}
        self._inputs, self._generators = ImportInputs(), RandomGenerators()
        self._view: socket.socket | None = None
        if descriptors := os.environ.pop(CHANNEL_VARIABLE, ""):
            view, flag = map(int, descriptors.split(","))
            self._view = socket.socket(fileno=view)
            self._view.set_inheritable(False)
            os.close(flag)

    def load(self) -> None:
        """Import the modules. Ends the process if one of them is unsafe."""
        order = self._order
        importlib.import_module("multiprocessing.process")  # each worker replaces the key that this draws
        with (
            self._enter(order.program),
            _as_program(order),
            pause_collection(),
            self._inputs.watch(order.program.own_path),
            self._generators.watch(),
        ):
            safety = ImportSafety(self._generators)
            for module in _with_parents(order.modules):
                if module not in sys.modules and (obstacle := self._import(module, safety)):
                    send_answer(self._channel, "unsafe", module, obstacle[:500])
                    os._exit(0)
        if self._settle_view():
            os._exit(1)

    def _import(self, module: str, safety: ImportSafety) -> str:
        try:
            importlib.import_module(module)
        except BaseException as reason:  # it may have left other modules half loaded
            return self._settle_view() or f"fails with {type(reason).__name__}"
        return safety.find_obstacle(self._inputs.written) or self._settle_view()

    def find_change(self, argument: Any) -> str:
        """Return what makes this process differ from a program's own imports. That is checked once for each program."""
        program = msgspec.convert(argument, ProgramStart)
        if program.token not in self._changes:
            if len(self._changes) > _PROGRAMS_MAX:
                self._changes.clear()
            try:
                with self._enter(program):
                    change = self._inputs.find_change(program.own_path)
                self._changes[program.token] = change or self._settle_view()
            except OSError:
                return program.folder
        return self._changes[program.token]

    @contextlib.contextmanager
    def _enter(self, program: ProgramStart) -> Iterator[None]:
        if self._view is not None:
            self._ask_view("begin", os.fsencode(program.folder), program.job)
        os.chdir(program.folder)
        yield
        os.chdir("/")  # an idle template must not keep a disk from being unmounted

    def _settle_view(self) -> str:
        """Drop what has been done in the view. Returns what was wrong with that, if anything."""
        if self._view is None or not (encoded := self._ask_view("discard")[1]):
            return ""
        discard = msgspec.msgpack.decode(encoded, type=Discard)
        if discard.reason is DiscardReason.SERVING:  # no module is to blame
            os._exit(1)
        return discard.detail

    def _ask_view(self, *message: object) -> tuple[Any, ...]:
        assert self._view is not None
        launcher.send_message(self._view, message)
        return launcher.receive_message(self._view)[0]

    def leave(self) -> None:
        """Turn a fork into an ordinary worker process."""
        if self._view is not None:
            self._view.close()
        self._generators.reseed()


def serve_template(order_file: int) -> int:
    """Load the template that a file describes, and serve it; see `ForkServer.serve`."""
    channel = socket.socket(fileno=os.dup(0))
    os.dup2(1, 0)  # the null device
    with open(order_file, "rb") as file:
        template = _Template(channel, msgspec.msgpack.decode(file.read(), type=TemplateOrder))
    template.load()
    lifeline = ForkServer(channel, template.find_change).serve()
    template.leave()
    return lifeline


def become_template(descriptors: Sequence[int]) -> int:
    """The entry of a template that the device's server forks."""
    return serve_template(adopt_streams(descriptors))


def enter_view(descriptors: Sequence[int]) -> int:
    """The entry of a worker process that a template in a view forks; see `ProcessSources.start_viewed`."""
    *usual, for_launcher, channel, flag = descriptors
    lifeline = adopt_streams(usual)
    with socket.socket(fileno=for_launcher) as link:
        try:
            ForkedLauncher(link).serve()
        except ConnectionError:  # the server of the view has printed the cause, which must stay the last line
            os._exit(1)
    os.environ[CHANNEL_VARIABLE] = f"{channel},{flag}"
    return lifeline


@contextlib.contextmanager
def _as_program(order: TemplateOrder) -> Iterator[None]:
    """Within the block, this process has the variables, module path and thread limit of the program."""
    variables, path, arguments = dict(os.environ), sys.path[:], sys.argv[:]
    _set_variables(order.variables)
    sys.path[:] = [*order.path, *(entry for entry in path if entry not in order.path)]
    THREADS.limit(order.cores)
    unbuffer_streams()  # a library may keep them for its log
    yield
    _set_variables(variables)
    sys.path[:], sys.argv = path, arguments


def _set_variables(variables: dict[str, str]) -> None:
    os.environ.clear()
    os.environ.update(variables)
    time.tzset()


def _with_parents(modules: Sequence[str]) -> Iterator[str]:
    """Yield each module after its parents, so that an obstacle is blamed on the outermost module that has it."""
    for parts in (module.split(".") for module in modules):
        yield from (".".join(parts[:count]) for count in range(1, len(parts) + 1))
