"""Start a background peer and wait until it is ready, fails or needs user input."""

import contextlib
import os
import queue
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import IO, Final, NamedTuple

import msgspec

from meshwit.client import console
from meshwit.client.connection.control_client import RunningPeer, find_all
from meshwit.client.device.up_options import as_arguments
from meshwit.client.errors import CommandError, ExitCode
from meshwit.model.display_text import sanitize
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.peer_options import UpOptions
from meshwit.system import SYSTEM
from meshwit.system.start_watch import StartWatch

STALLED_AFTER_S: Final = 60.0
"""A starting peer that makes no progress for so long is stopped."""
EXIT_WITHIN_S: Final = 5.0
_ERROR_STARTS: Final = ("error: ", "bug in meshwit: ")
_LINE_CHARS_MAX: Final = 100_000
_ERROR_CHARS_MAX: Final = 20_000
_TYPED_BYTES_MAX: Final = 1000
LAST_KINDS: Final = ("waits", "ready")
"""Kinds of message after which no other follows."""
MEET_WITHIN_S: Final = 1.5
"""Seconds after which a background peer is shown even if it has met no other."""


class BackgroundPeer(NamedTuple):
    """A background process that needs no further attention.

    Attributes:
        folder: the profile folder; None while the peer waits for a person.
        log: path of its log.
    """

    pid: int
    folder: Path | None
    log: str


def up_command(options: UpOptions) -> list[str]:
    """The command that starts a peer with these options, without the token."""
    return [sys.executable, "-m", "meshwit", "up", *as_arguments(options)]


def start_in_background(options: UpOptions, command: list[str] | None = None, *, asks: bool = False) -> BackgroundPeer:
    """Start the peer and wait for it; its messages meanwhile go to stderr.

    Args:
        options: options of the peer.
        command: replaces `up_command`.
        asks: a person at the terminal can answer its questions.

    Raises:
        CommandError: the peer failed, with its error message; or its start stalled.
        KeyboardInterrupt: after the process was ended too.
    """
    environment = {**os.environ, "PYTHONUNBUFFERED": "1"}
    if options.invite:
        environment["MESHWIT_INVITE"] = options.invite
    process, is_persistent = SYSTEM.start_persistent(
        [*(command or up_command(options)), "--child", *["--asks"] * asks],
        stdin=subprocess.PIPE if asks else subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        encoding="utf-8",
        errors="replace",
        **SYSTEM.python_options(environment),
    )
    try:
        started = _wait_until_ready(process)
    except BaseException:
        _end(process)
        raise
    if not is_persistent:
        console.say("warning: the peer could not leave this ssh session's job object, whose processes end at logout")
        console.say("  to keep it running: meshwit service install")
    threading.Thread(target=process.wait, daemon=True).start()  # a caller that outlives the peer must reap it
    return started


def _end(process: subprocess.Popen[str]) -> None:
    if process.poll() is None:
        process.terminate()
        try:
            process.wait(EXIT_WITHIN_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def _wait_until_ready(process: subprocess.Popen[str]) -> BackgroundPeer:
    assert process.stdout is not None and process.stderr is not None
    messages: queue.Queue[ChildMessage | None] = queue.Queue(1000)
    errors: list[str] = []
    readers = [
        threading.Thread(target=_read_messages, args=(process.stdout, messages), daemon=True),
        threading.Thread(target=_read_errors, args=(process.stderr, errors), daemon=True),
    ]
    for reader in readers:
        reader.start()
    watch, until = StartWatch(process.pid), time.monotonic() + STALLED_AFTER_S
    keyboard: threading.Thread | None = None
    while True:
        try:
            message = messages.get(timeout=None if keyboard else max(0.0, until - time.monotonic()))
        except queue.Empty:
            if watch.has_progressed():
                until = time.monotonic() + STALLED_AFTER_S
                continue
            raise CommandError(
                "the peer made no progress while starting, so it was stopped",
                "run it in the foreground to see why: meshwit up",
                ExitCode.FAILED,
            ) from None
        if message is None:
            readers[1].join(EXIT_WITHIN_S)
            raise _startup_error(process, "".join(errors))
        if message.kind == "ask":
            console.say(sanitize(message.text), end="")
            if keyboard is None:
                keyboard = threading.Thread(target=_forward_input, args=(process,), daemon=True)
                keyboard.start()
        elif message.text:
            console.say(sanitize(message.text))
        if message.kind in LAST_KINDS:
            readers[1].join(EXIT_WITHIN_S)
            console.stderr().write(sanitize("".join(errors)))  # warnings, such as of a broken controller
            return BackgroundPeer(process.pid, Path(message.folder) if message.folder else None, message.log)


def _forward_input(process: subprocess.Popen[str]) -> None:
    """Forward input to the peer until an empty line. Reads the descriptor directly; see `LineReader`."""
    assert process.stdin is not None
    with contextlib.suppress(OSError), process.stdin as peer:
        while (line := os.read(0, _TYPED_BYTES_MAX)).strip():
            peer.write(line.decode(errors="replace"))
            peer.flush()


def _read_messages(stream: IO[str], messages: queue.Queue[ChildMessage | None]) -> None:
    """Read messages up to the last one; None stands for the end of the process."""
    with stream:
        while line := stream.readline(_LINE_CHARS_MAX):
            with contextlib.suppress(msgspec.DecodeError):
                message = msgspec.json.decode(line, type=ChildMessage)
                messages.put(message)
                if message.kind in LAST_KINDS:
                    return
    messages.put(None)


def _read_errors(stream: IO[str], errors: list[str]) -> None:
    with stream:
        errors.append(stream.read(_ERROR_CHARS_MAX))


def _startup_error(process: subprocess.Popen[str], errors: str) -> CommandError:
    """The error that the process printed before it ended: `error: ...`, then its hint."""
    code = process.wait(EXIT_WITHIN_S)
    lines = sanitize(errors).strip().splitlines() or [f"the background process ended with exit code {code}"]
    at = max((number for number, line in enumerate(lines) if line.startswith(_ERROR_STARTS)), default=0)
    hint = "\n".join(line.strip() for line in lines[at + 1 :])
    is_exit_code = code in tuple(ExitCode) and code != ExitCode.COMPLETED
    return CommandError(lines[at].removeprefix("error: "), hint, ExitCode(code) if is_exit_code else ExitCode.FAILED)


class ChildMessage(msgspec.Struct, frozen=True):
    """A message of the background process.

    Attributes:
        kind: `say`, `ask` (the answers come through stdin), `waits` (for a person) or `ready`.
        text: for people.
        folder: the profile folder, once the peer is ready.
        log: path of the log from now on.
    """

    kind: str
    text: str = ""
    folder: str = ""
    log: str = ""


def _find_started(started: BackgroundPeer, home: Path | None) -> RunningPeer | None:
    """On a slow device, a peer that has just started can be too busy to answer the first request in time."""
    until = time.monotonic() + STALLED_AFTER_S
    while True:
        running, unusable = find_all(home)
        found = next((one for one in running if one.client.folder == started.folder), None)
        if found or not (unusable and started.folder) or time.monotonic() > until:
            return found


def await_neighbours(started: BackgroundPeer, home: Path | None) -> RunningPeer | None:
    """Return the peer after it has met others, or after `MEET_WITHIN_S`; None if it still awaits approval."""
    found = _find_started(started, home)
    if found is None:
        return None
    until = time.monotonic() + MEET_WITHIN_S
    with contextlib.suppress(PeerError):
        while found.mesh.peers_alive <= 1 and time.monotonic() < until:
            time.sleep(MEET_WITHIN_S / 10)
            found = RunningPeer(found.client, found.client.mesh())
    return found
