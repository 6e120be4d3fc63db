"""Interactive shells on pseudo-terminals, into which tests paste lines as a reader of the manual does."""

import contextlib
import os
import re
import signal
import subprocess
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, Self

from tests.portability import find_program
from tests.selection import skip_as_not_applicable

PATIENCE_S = 600
"""Only a shell that hangs should take this long, even on a busy machine."""
PROMPT = re.compile(r"<exit code (\d+)>")
ESCAPE_SEQUENCE = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z]|[=>])")
ERASED_LINE = re.compile(r"^.*\r {2,}\r", re.MULTILINE)
"""A progress bar is overwritten with spaces. Whether it appears at all depends on the speed of the machine."""

# PowerShell's own prompt asks the terminal for the cursor's position, and takes a late answer for typed text.
# This loop gives each line to the same parser.
POWERSHELL_LOOP = """
$keyboard = [IO.File]::OpenText('/dev/tty')
$LASTEXITCODE = 0
while ($true) {
    [Console]::Write("<exit code $LASTEXITCODE>")
    if ($null -eq ($line = $keyboard.ReadLine())) { break }
    $LASTEXITCODE = 0
    try { Invoke-Expression $line } catch { [Console]::WriteLine($_.Exception.Message); $LASTEXITCODE = 1 }
}
"""
POWERSHELL_OFFLINE = {
    "POWERSHELL_TELEMETRY_OPTOUT": "1",
    "POWERSHELL_UPDATECHECK": "Off",
    "POWERSHELL_DIAGNOSTICS_OPTOUT": "1",
    "DOTNET_EnableDiagnostics": "0",  # a killed process would leave its pipes in the temporary folder
}
SHELLS = {
    "bash": (["--norc", "--noprofile", "--noediting", "-i"], {"PS1": "<exit code $?>", "PROMPT_COMMAND": ""}),
    "zsh": (["-f", "-i", "+o", "zle", "+o", "prompt_sp"], {"PS1": "<exit code %?>"}),
    "pwsh": (["-NoProfile", "-Command", POWERSHELL_LOOP], POWERSHELL_OFFLINE),
}
"""The arguments and variables of each shell. Line editors are off, since they redraw what is typed."""


class Result(NamedTuple):
    """How a pasted line ended. The output has stdout, stderr and what was typed meanwhile."""

    code: int
    output: str


class Terminal:
    """One running shell.

    Args:
        popen: starts the shell, for example on a device.
    """

    def __init__(
        self,
        shell: str,
        folder: Path,
        variables: Mapping[str, str],
        popen: Callable[..., subprocess.Popen[Any]] = subprocess.Popen,
    ) -> None:
        if os.name != "posix":
            skip_as_not_applicable("this system has no pseudo-terminals")
        arguments, settings = SHELLS[shell]
        command = [find_program(shell), *arguments]
        self._screen = b""
        self._line = ""
        self._is_closed = False
        self._changed = threading.Condition()
        self._keyboard, terminal = os.openpty()
        self._process = popen(
            command,
            cwd=folder,
            env={**variables, **settings, "TERM": "dumb", "NO_COLOR": "1", "COLUMNS": "120"},
            preexec_fn=lambda: os.login_tty(terminal),
        )
        os.close(terminal)
        threading.Thread(target=self._copy_screen, args=(os.dup(self._keyboard),), daemon=True).start()

    def __enter__(self) -> Self:
        try:
            self.wait_for(PROMPT)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()
        os.close(self._keyboard)

    def run(self, line: str) -> Result:
        """Paste a line, and wait until it has ended."""
        self.paste(line)
        return self.finish()

    def paste(self, line: str) -> None:
        """Paste a line at the prompt, on a cleared screen."""
        with self._changed:
            self._screen, self._line = b"", line
        self.type(f"{line}\n")

    def type(self, keys: str) -> None:
        """Press keys while a command runs."""
        os.write(self._keyboard, keys.encode())

    def finish(self) -> Result:
        """Wait for the next prompt."""
        prompt = self.wait_for(PROMPT)
        return Result(int(prompt[1]), prompt.string[: prompt.start()])

    def wait_for(self, pattern: str | re.Pattern[str]) -> re.Match[str]:
        """Wait until the output of the last line has this pattern. Fails at once if the line ends without it."""

        def is_decided() -> bool:
            return self._is_closed or any(re.search(wanted, self.output) for wanted in (pattern, PROMPT))

        with self._changed:
            self._changed.wait_for(is_decided, PATIENCE_S)
            found = re.search(pattern, self.output)
        assert found, f"`{self._line}` did not print `{pattern}`, but:\n{self.output}"
        return found

    @property
    def output(self) -> str:
        """What has appeared since the last line was pasted, without the line itself."""
        text = ESCAPE_SEQUENCE.sub("", self._screen.decode(errors="replace"))
        return ERASED_LINE.sub("", text).replace("\r", "").removeprefix(f"{self._line}\n")

    def _copy_screen(self, descriptor: int) -> None:
        with contextlib.suppress(OSError):  # Linux reports a closed terminal as an error
            while piece := os.read(descriptor, 65536):
                with self._changed:
                    self._screen += piece
                    self._changed.notify_all()
        os.close(descriptor)
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
