"""Interactive and unattended prompts for joining a mesh."""

import asyncio
import os
import sys
import threading
from collections.abc import Callable

from meshwit.cli.output.terminal import colorize, sanitize
from meshwit.client.device.peer_names import sanitize_name

LINE_BYTES_MAX = 1000
QUESTION_AFTER_S = 0.3
"""Seconds of silence before prompting, so the prompt appears below a burst of messages."""


class PlainPrompt:
    """Reports progress and asks nothing, since nobody could answer."""

    _found: list[str] | None = None

    def found(self, mesh_names: list[str]) -> None:
        """Report the meshes nearby, once."""
        if mesh_names != self._found:
            self._found = mesh_names
            self.report_found(f"found {format_meshes(mesh_names)}")

    def report_found(self, text: str) -> None:
        """Print the text about the meshes that were found."""
        self.say(text)

    def words(self, words: str, name: str) -> None:
        """Print how a member admits this device."""
        for line in approval_lines(words, name):
            self.say(line)

    async def code(self) -> str:
        """Never returns: only `meshwit approve` or an invitation admits this device."""
        never: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        return await never

    def waiting(self, text: str) -> None:
        """Show what the join is waiting for."""
        self.say(text)

    def wrong_code(self, message: str) -> None:
        """Print why the code is wrong."""
        self.say(message)

    async def confirm(self, words: str, name: str) -> bool:
        """True: nobody can be asked here. The words are compared on the member, and the message says how to undo it."""
        self.say(
            f"{sanitize_name(name)} admits this device; if nobody there approved the words {words}, run: meshwit leave"
        )
        return True

    async def person(self, default: str) -> str:
        """Empty: not interactive."""
        return ""

    async def mine(self, name: str) -> bool:
        """False: not interactive."""
        return False

    def say(self, text: str) -> None:
        """Print a line on stderr."""
        print(sanitize(text), file=sys.stderr, flush=True)


class TerminalPrompt(PlainPrompt):
    """Asks for the code on a terminal; a member can approve meanwhile.

    Args:
        descriptor: the file descriptor that lines are read from.
    """

    def __init__(self, descriptor: int = 0) -> None:
        self._lines = LineReader(descriptor)
        self._questions: list[str] = []
        """Pending prompts. The last is on screen and receives the next line."""
        self._asked = False
        """True if the last screen line is a prompt."""
        self._due: asyncio.TimerHandle | None = None

    def report_found(self, text: str) -> None:
        """Print the text, and where to find the code."""
        self.say(text)
        self.say("type the code that `meshwit invite` shows on one of its members")

    def words(self, words: str, name: str) -> None:
        """Print how a member admits this device without a code."""
        first, second = approval_lines(words, name)
        self.say(f"or join without a code: {first}")
        self.say(second)

    async def code(self) -> str:
        """The next line that is not empty."""
        return await self._answer("code: ")

    async def confirm(self, words: str, name: str) -> bool:
        """Ask whether the words match, even while a code could be typed."""
        self.say(f"{sanitize_name(name)} admits this device; check that it is the mesh that you mean")
        return await self._confirm(f"does it show `{words}` there too?")

    async def mine(self, name: str) -> bool:
        """Ask whose this device is."""
        return await self._confirm(
            f"is this device yours, like {sanitize_name(name)}? Each can then run any code on the other"
        )

    async def person(self, default: str) -> str:
        """Ask for the name that others see on this device's jobs."""
        return await self._answer(f"your name [{sanitize_name(default)}]: ", default)

    async def _confirm(self, question: str) -> bool:
        while True:
            answer = (await self._answer(f"{question} (y/n) ")).casefold()
            if answer in ("y", "yes", "n", "no"):
                return answer.startswith("y")

    async def _answer(self, question: str, default: str = "") -> str:
        self._questions.append(question)
        try:
            self._ask_soon()
            while True:
                line = (await self._lines.next_line()).strip() or default
                self._asked = False
                if line:
                    return line
                self._ask_soon()
        finally:
            if question in self._questions:
                self._questions.remove(question)

    def waiting(self, text: str) -> None:
        """Show what the join is waiting for."""
        self.say(text)

    def wrong_code(self, message: str) -> None:
        """Print why the code is wrong."""
        self._show(f"{colorize('wrong code', 'red', sys.stderr)}: {sanitize(message)}")

    def say(self, text: str) -> None:
        """Print a line on stderr, below an open question if there is one."""
        self._show(sanitize(text))

    def _show(self, text: str) -> None:
        if self._asked:
            self._asked = False
            print(file=sys.stderr)
        print(text, file=sys.stderr, flush=True)
        if self._questions:
            self._ask_soon()

    def _ask_soon(self) -> None:
        if self._due is not None:
            self._due.cancel()
        self._due = asyncio.get_running_loop().call_later(QUESTION_AFTER_S, self._ask)

    def _ask(self) -> None:
        if self._asked:
            print(file=sys.stderr)
        self._asked = bool(self._questions)
        if self._questions:
            print(self._questions[-1], end="", file=sys.stderr, flush=True)


def format_meshes(names: list[str]) -> str:
    """`the mesh anna@den`, `2 meshes: anna@den, lab`."""
    listed = ", ".join(sanitize_name(name) for name in names[:5])
    if len(names) == 1:
        return f"the mesh {listed}"
    return f"{len(names)} meshes: {listed}{', ...' if len(names) > 5 else ''}"


def approval_lines(words: str, name: str) -> list[str]:
    """The lines that say how a member of that mesh admits this device."""
    return [
        f"this device shows: {sanitize_name(words)}",
        f"run `meshwit approve` on a member of {sanitize_name(name)}, if the same words are shown there",
    ]


class LineReader:
    """Reads lines of a terminal in an event loop.

    One thread reads, and may stay blocked for ever. It reads the descriptor itself: a thread inside `sys.stdin` would
    keep the interpreter from ending.
    """

    def __init__(self, descriptor: int, on_end: Callable[[], None] = lambda: None) -> None:
        """`on_end` is called in the loop at end of input."""
        self._descriptor = descriptor
        self._on_end = on_end
        self._thread: threading.Thread | None = None
        self._waiting: list[asyncio.Future[str]] = []
        """Callers that wait; the last one gets the next line."""

    async def next_line(self) -> str:
        """The next line typed. Waits forever at end of input; cancellable."""
        loop = asyncio.get_running_loop()
        waiting: asyncio.Future[str] = loop.create_future()
        self._waiting.append(waiting)
        if self._thread is None:
            self._thread = threading.Thread(target=self._read, args=(loop,), daemon=True, name="terminal")
            self._thread.start()
        try:
            return await waiting
        finally:
            self._waiting.remove(waiting)

    def _read(self, loop: asyncio.AbstractEventLoop) -> None:
        """Read one line after another; a line that nobody waits for is dropped, since it answers no question."""
        text = b""
        while True:
            try:
                piece = os.read(self._descriptor, LINE_BYTES_MAX)
            except OSError:
                return
            if not piece:
                _call_in_loop(loop, self._on_end)
                return
            *lines, text = (text + piece).split(b"\n")
            text = text[-LINE_BYTES_MAX:]
            for line in lines:
                if not _call_in_loop(loop, lambda line=line: self._answer(line)):  # type: ignore[misc]
                    return

    def _answer(self, line: bytes) -> None:
        waiting = [each for each in self._waiting if not each.done()]
        if waiting:
            waiting[-1].set_result(line.decode(errors="replace").rstrip("\r"))


def _call_in_loop(loop: asyncio.AbstractEventLoop, function: Callable[[], None]) -> bool:
    """Call the function in the loop; False if the loop is closed."""
    try:
        loop.call_soon_threadsafe(function)
    except RuntimeError:
        return False
    return True
