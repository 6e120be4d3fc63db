"""The child side of `meshwit up --background`.

Reports progress to its parent as JSON lines on stdout, and errors on stderr, until it is ready or waiting for a
user. It then closes both and writes to its log.
"""

import asyncio
import contextlib
import os
import sys
from pathlib import Path
from typing import Final

import msgspec

from meshwit.cli.hosting.up_join import LineReader, PlainPrompt, TerminalPrompt
from meshwit.cli.hosting.up_screens import PlainScreen
from meshwit.client.connection import waiting_peers
from meshwit.client.device.background_peer import ChildMessage
from meshwit.files.log_file import LogFile
from meshwit.peer.control.runtime_file import own_folder
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.standard_streams import take_stdin

LOG_NAME: Final = "peer.log"
"""File name of the log: in the profile folder, or in the home folder until the profile is known."""
OTHER_MESHES_S: Final = 1.5
"""Time for further meshes to take the request after the first, while the person can still see their words."""


class Child:
    """Reports to the process that started this one, then writes to the log.

    Args:
        home: the folder of the configuration.
        started_by_command: a process reads stdout; if not, all output goes to the log at once.
    """

    def __init__(self, home: Path, *, started_by_command: bool) -> None:
        self.home = home
        self.log = LogFile(home / LOG_NAME)
        self.is_ready = False
        self._reports = started_by_command
        if not started_by_command:
            self._detach_streams()

    def say(self, text: str) -> None:
        """Report progress."""
        self._notify(ChildMessage("say", text))

    def ask(self, question: str) -> None:
        """Prompt the user through the parent process."""
        self._notify(ChildMessage("ask", question))

    def waits(self, text: str) -> None:
        """Report that user action is needed; the parent need not wait."""
        waiting_peers.note(self.home)
        self._notify(ChildMessage("waits", text, log=str(self.log.path)))
        self._detach_streams()

    def ready(self) -> None:
        """Report that the peer answers."""
        self.is_ready = True
        waiting_peers.forget(self.home)
        folder = own_folder(self.home)
        if folder is not None:
            self.log.move(folder / LOG_NAME)
        self._notify(ChildMessage("ready", folder=str(folder or ""), log=str(self.log.path)))
        self._detach_streams()

    def _notify(self, message: ChildMessage) -> None:
        if not self._reports:
            if message.text:
                PlainScreen().say(message.text)
            return
        with contextlib.suppress(OSError):  # the reader has gone, and that is harmless
            print(msgspec.json.encode(message).decode(), flush=True)

    def _detach_streams(self) -> None:
        """Redirect the standard streams to the log, and their descriptors to the null device."""
        self._reports = False
        if sys.stderr is self.log:
            return
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
        sys.stdout = sys.stderr = self.log
        nowhere = open_descriptor(os.devnull, os.O_RDWR)
        for descriptor in (0, 1, 2):
            os.dup2(nowhere, descriptor)
        os.close(nowhere)


class ChildPrompt(PlainPrompt):
    """Non-interactive prompt: cannot ask for a code, so a member must approve."""

    def __init__(self, child: Child) -> None:
        self._child = child

    def words(self, words: str, name: str) -> None:
        """Report the words, and that a member has to approve; this may take long."""
        super().words(words, name)
        asyncio.get_running_loop().call_later(OTHER_MESHES_S, self._wait_in_background)

    def _wait_in_background(self) -> None:
        if not self._child.is_ready:
            self._child.waits("or run `meshwit up` without --background, to type a code instead")

    def waiting(self, text: str) -> None:
        """Show the text, and continue in the background."""
        self._child.waits(text)

    def wrong_code(self, message: str) -> None:
        """Report why the code is wrong."""
        self._child.say(message)

    def say(self, text: str) -> None:
        """Report progress."""
        self._child.say(text)


class AskingChildPrompt(TerminalPrompt):
    """Prompts the user through the parent process, until the parent closes stdin."""

    def __init__(self, child: Child) -> None:
        super().__init__()
        self._child = child
        self._lines = LineReader(take_stdin(), self._on_input_closed)
        self._input_ended = asyncio.Event()
        self._has_default = False

    def report_found(self, text: str) -> None:
        """Report the text, and that nobody has to wait."""
        super().report_found(text)
        self.say("an empty line lets it wait in the background")

    async def person(self, default: str) -> str:
        """Ask for the owner's name. An empty line ends the parent's input, and accepts the default."""
        if self._input_ended.is_set():
            return ""
        answer, ended = asyncio.create_task(super().person(default)), asyncio.create_task(self._input_ended.wait())
        self._has_default = True
        try:
            await asyncio.wait((answer, ended), return_when=asyncio.FIRST_COMPLETED)
            return answer.result() if answer.done() else default
        finally:
            answer.cancel()
            ended.cancel()

    def waiting(self, text: str) -> None:
        """Show the text, and continue in the background."""
        self._child.waits(text)

    def _on_input_closed(self) -> None:
        self._input_ended.set()
        if self._questions and not self._has_default:
            self._questions.clear()
            self._child.waits("")

    def _show(self, text: str) -> None:
        self._child.say(text)
        if self._questions:
            self._ask_soon()

    def _ask(self) -> None:
        if self._questions:
            self._child.ask(self._questions[-1])
