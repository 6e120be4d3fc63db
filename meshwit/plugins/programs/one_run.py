"""Run a program to completion, such as `ffmpeg` or `pdftotext`."""

import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshwit.files.text_encodings import decode_text
from meshwit.plugins.programs.locations import command_of
from meshwit.plugins.programs.open_program import ProgramEndedError, describe_exit_code

_STDERR_CHARS: Final = 2_000


def run_program(command: Sequence[str | Path], folder: Path, given: str | bytes = b"") -> str:
    """Run a program and return its standard output.

    Args:
        command: the program's name or path, and its arguments.
        folder: the working directory.
        given: its standard input.

    Raises:
        ProgramEndedError: it is not installed, or exited with a nonzero code; includes the tail of its error output.
    """
    name, *arguments = map(str, command)
    found = command_of(name)
    if found is None:
        raise ProgramEndedError(f'{name} is not installed here: @requires_program("{name}") selects devices with it')
    data = given.encode() if isinstance(given, str) else given
    try:
        ended = subprocess.run([*found, *arguments], cwd=folder, input=data, capture_output=True)
    except OSError as reason:
        raise ProgramEndedError(f"{name} failed to start: {reason.strerror or reason}") from None
    if ended.returncode:
        said = (ended.stderr.strip() or ended.stdout.strip()).decode("utf-8", "replace")[-_STDERR_CHARS:]
        raise ProgramEndedError(f"{name} ended {describe_exit_code(ended.returncode)}" + (f": {said}" if said else ""))
    try:
        return ended.stdout.decode()
    except UnicodeDecodeError:
        return decode_text(ended.stdout, "auto, latin-1", f"the output of {name}")  # latin-1 fits any bytes
