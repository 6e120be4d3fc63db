"""Serves `meshwit-cc`, so that the launcher needs no imports: `python -m meshwit.client.builds.server DESCRIPTOR`.

The first launcher starts it with a listening socket. Compilations that follow each other form one job. It exits with
the peer, or when it has been idle for a while.
"""

import contextlib
import os
import socket
import sys
import threading
import time
from typing import Final

from meshwit.client.builds.compiler_arguments import parse_compilation
from meshwit.client.builds.preprocessed_build import PreprocessedBuild
from meshwit.client.builds.recipes import BuildStep
from meshwit.client.builds.view_build import ViewBuild
from meshwit.client.connection.control_client import OtherVersionError, first_peer
from meshwit.client.connection.peer_files import keep_if_same_files
from meshwit.client.each.run_streams import Placement, RunStreams
from meshwit.client.launching.invocation import LaunchedInvocation, LauncherThreads
from meshwit.client.launching.server_start import accept_launchers
from meshwit.programs.run_preparation import CommandOptions
from meshwit.workspace.paths import display_path

JOB_IDLE_S: Final = 5.0


class BuildServer:
    """Answers each launcher on a thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._builds: list[ViewBuild | PreprocessedBuild] = []
        self._folder = ""
        self._used_at = time.monotonic()

    def serve(self, listener: socket.socket) -> None:
        """Accept launchers until it is time to exit."""
        threads = LauncherThreads(self._compile)
        for connection in accept_launchers(listener):
            if connection is not None:
                threads.serve(connection)
            elif not threads.is_busy and time.monotonic() - self._used_at > JOB_IDLE_S:
                while self._builds:
                    self._builds.pop().end("file")
        while threads.is_busy:
            time.sleep(1.0)

    def _compile(self, invocation: LaunchedInvocation) -> None:
        command = invocation.arguments
        if os.isatty(invocation.streams[2]) and _has_colors(invocation):
            command = [command[0], "-fdiagnostics-color", *command[1:]]
        with contextlib.suppress(Exception), open(os.devnull, "rb") as nothing:  # the launcher then compiles
            try:
                build = self._find_build(invocation.folder)
            except OtherVersionError as error:
                warning = f"meshwit-cc: compiling here, because {error.message}; {error.hint}\n"
                os.write(invocation.streams[2], warning.encode())
                raise
            if isinstance(build, PreprocessedBuild):
                build.compile(command, invocation)
            else:
                source = parse_compilation(command).source
                step = BuildStep(command, invocation.variables, title=source, programs=(command[0],))
                build.run(step, invocation, nothing.fileno())
        invocation.become(invocation.arguments, invocation.variables)
        self._used_at = time.monotonic()

    def _find_build(self, folder: str) -> ViewBuild | PreprocessedBuild:
        with self._lock:
            if not self._builds or (isinstance(self._builds[-1], ViewBuild) and not os.path.isdir(self._folder)):
                with contextlib.chdir(folder):
                    self._builds.append(_start_build(f"build {display_path(os.fsencode(os.path.basename(folder)))}"))
                self._folder = folder
            return self._builds[-1]


def _start_build(name: str) -> ViewBuild | PreprocessedBuild:
    peer, requires = keep_if_same_files(first_peer(), lambda _: None), os.environ.get("MESHWIT_CC_REQUIRES", "mine")
    streams = RunStreams(peer, name, Placement(requires, is_attached=True), lambda _: None)
    if streams.has_viewing_peers and not streams.copying:
        return ViewBuild(streams, CommandOptions())
    return PreprocessedBuild(RunStreams(peer, name, Placement(requires, duplicates=True), lambda _: None))


def _has_colors(invocation: LaunchedInvocation) -> bool:
    name, variables = os.path.basename(invocation.arguments[0]), invocation.variables
    is_known = name in ("cc", "c++") or any(part in name for part in ("gcc", "g++", "clang"))
    return is_known and variables.get("TERM", "dumb") != "dumb" and not variables.get("NO_COLOR")


if __name__ == "__main__":
    BuildServer().serve(socket.socket(fileno=int(sys.argv[1])))
