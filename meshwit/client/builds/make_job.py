"""Runs make, and serves the launchers of its recipes as one job."""

import contextlib
import os
import re
import signal
import socket
import stat
import subprocess
import tempfile
import threading
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from meshwit.bench.cores import usable_cores
from meshwit.client.builds import make_hook
from meshwit.client.builds.make_hook import MakeHook
from meshwit.client.builds.recipes import BuildStep, StepKind, classify_recipe
from meshwit.client.builds.view_build import ViewBuild
from meshwit.client.device.in_process_peer import in_process_peer
from meshwit.client.each.commands import open_job_streams
from meshwit.client.each.printing import print_message
from meshwit.client.each.run_streams import Placement, RunStreams
from meshwit.client.launching import launcher
from meshwit.client.launching.invocation import Invocation, LaunchedInvocation, LauncherThreads
from meshwit.programs.run_preparation import CommandOptions
from meshwit.requirements.resources import NO_RESOURCES
from meshwit.system import SYSTEM

JOBS_PER_SLOT: Final = 6
"""A `-j` without a number allows this many recipes per slot. Those that wait keep the slots busy, and cost only a small
process each."""
FORWARD_S: Final = 0.3
"""make has usually received a signal too, and a second one would end it before it has deleted unfinished targets."""
_UNLIMITED: Final = re.compile(r"-[BdeikLnpqrRsStw]*j|--jobs")
_JOBSERVER: Final = re.compile(r"--jobserver-(?:auth|fds)=(\d+),")


def run_make(arguments: Sequence[str], options: CommandOptions, placement: Placement) -> None:
    """Exit with the status of make. Raises OSError, PeerError and ValueError."""
    launcher.restore_locale()
    invocation, status = Invocation(), None
    if make_hook.PREFIX in os.environ.get(make_hook.VARIABLE, ""):  # it belongs to the job of the outer one
        invocation.become(["make", *arguments], os.environ)
    is_restricted = bool(placement.requires or placement.resources != NO_RESOURCES)
    with in_process_peer():
        title = " ".join(["make", *arguments])
        streams = open_job_streams("", options, placement, print_message, here=False, kind=title)
        streams.has_home &= placement.resources == NO_RESOURCES  # only a peer can assign them
        if streams.folder.view is None and is_restricted:
            raise ValueError("recipes reach other devices only in a file view: add `--requires file_view` to see why")
        if streams.folder.view is None:
            print_message("without a file view, make runs here and uncached; meshwit-cc can distribute compilations")
        elif is_restricted or options.cache or streams.has_viewing_peers:
            with streams.use_local_processes():
                status = _run_job(arguments, streams, options)
        else:
            print_message("no other device of yours has a file view, so make runs here")
    if status is None:
        invocation.become(["make", *limit_jobs(arguments, usable_cores())], os.environ)
    else:
        invocation.exit(status)


def limit_jobs(arguments: Sequence[str], jobs: int) -> list[str]:
    """Give a number to a `-j` that has none."""
    limited = []
    for word, following in zip(arguments, [*arguments[1:], ""], strict=False):
        limited += [word, str(jobs)] if _UNLIMITED.fullmatch(word) and not following.isdigit() else [word]
    return limited


def _run_job(arguments: Sequence[str], streams: RunStreams, options: CommandOptions) -> int:
    parent = None if re.fullmatch(r"[\w./-]{1,70}", tempfile.gettempdir(), re.ASCII) else "/tmp"
    build, parallel = ViewBuild(streams, options), threading.Event()
    with contextlib.ExitStack() as stack:
        hook = MakeHook(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=make_hook.PREFIX, dir=parent))))
        threads = LauncherThreads(partial(_run_recipe, build, hook, parallel))
        stack.callback(build.end, "command")
        listener = stack.enter_context(socket.socket(SYSTEM.local_socket_family() or -1))
        listener.bind(hook.address)
        listener.listen(socket.SOMAXCONN)
        stack.callback(listener.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=_accept, args=(listener, threads), name="meshwit recipes", daemon=True).start()
        command = ["make", *_choose_jobserver(), *limit_jobs(arguments, JOBS_PER_SLOT * build.slots)]
        with subprocess.Popen(command, env=hook.add_to(os.environ), close_fds=False) as make:
            launcher.catch_signals(partial(_forward, make))
        if make.returncode > 0:
            build.fail(f"exit code {make.returncode}")
    if closing := build.summarize("command"):
        warnings = build.list_warnings("command")
        if not parallel.is_set() and build.slots > 1:
            warnings.append(f"make ran one recipe at a time; with -j it uses all {build.slots} slots")
        for line in (*warnings, closing):
            print_message(line)
    return make.returncode


def _choose_jobserver() -> list[str]:
    """Return the options with which `_has_jobserver` works. By default, make 4.4 offers a named pipe to every line."""
    option = "--jobserver-style=pipe"
    tried = subprocess.run(["make", option, "--version"], stdin=subprocess.DEVNULL, capture_output=True)
    return [] if tried.returncode else [option]


def _accept(listener: socket.socket, threads: LauncherThreads) -> None:
    with contextlib.suppress(OSError):
        while True:
            threads.serve(listener.accept()[0])


def _forward(make: subprocess.Popen[bytes], number: int) -> None:
    timer = threading.Timer(FORWARD_S, make.send_signal, [signal.Signals(number)])
    timer.daemon = True
    timer.start()


def _run_recipe(build: ViewBuild, hook: MakeHook, parallel: threading.Event, invocation: LaunchedInvocation) -> None:
    invocation.variables = hook.take_variables(invocation.pid) or invocation.variables
    if "-j" in invocation.variables.get("MAKEFLAGS", ""):
        parallel.set()
    call, variables = invocation.arguments, hook.remove_from(invocation.variables)
    kind, programs = classify_recipe(call, variables)
    if _has_jobserver(invocation) or _is_expansion(invocation):
        kind = StepKind.IMMEDIATE
    step = BuildStep(make_hook.find_arguments(call), variables, title=call[-1], programs=programs, kind=kind)
    build.run(step, invocation, invocation.streams[0])


def _has_jobserver(invocation: LaunchedInvocation) -> bool:
    """make passes its pipe only to the lines that it takes for recursive."""
    found = _JOBSERVER.search(invocation.variables.get("MAKEFLAGS", ""))
    return found is not None and Path(f"/proc/{invocation.pid}/fd/{found[1]}").is_fifo()


def _is_expansion(invocation: LaunchedInvocation) -> bool:
    """Whether make reads the output itself, for `$(shell)`. It starts nothing else meanwhile."""
    with contextlib.suppress(OSError):
        if stat.S_ISFIFO((output := os.fstat(invocation.streams[1])).st_mode):
            make = int(Path(f"/proc/{invocation.pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
            return not os.path.samestat(output, os.stat(f"/proc/{make}/fd/1"))
    return False
