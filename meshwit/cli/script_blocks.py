"""Recognizes a command line that PowerShell has rewritten because it had unquoted braces.

PowerShell takes braces for a script block, and assumes that the program is another PowerShell. It passes the block as
`-encodedCommand BASE64`, and appends whichever of `-inputFormat` and `-outputFormat` the line lacks. It also reads
options such as ffmpeg's `-i` as abbreviations of these two, so `-i {}` becomes `-inputFormat xml`, without the block.
"""

import itertools
from collections.abc import Sequence
from typing import Final

from meshwit.client.errors import CommandError, ExitCode

_FORMAT_OPTIONS: Final = ("-inputFormat", "-outputFormat")
_FORMATS: Final = ("xml", "text")
_POWERSHELLS: Final = ("pwsh", "pwsh-preview", "powershell")
_HINT: Final = """put quotes around each whole word that has braces, as in:
  meshwit each ffmpeg -i "{}" "{.}.mp4" ::: *.mov"""


def refuse_script_block(arguments: Sequence[str], code: ExitCode) -> None:
    """Raise CommandError with this exit code if PowerShell has replaced braces in these arguments."""
    if has_script_block(arguments):
        message = "PowerShell took unquoted braces for a script block, and passed options of its own instead of them"
        raise CommandError(message, _HINT, code)


def has_script_block(arguments: Sequence[str]) -> bool:
    """Return whether the arguments have PowerShell's additions, and are not meant for a PowerShell that they start."""
    pairs = list(itertools.pairwise(arguments))
    formats = [pair for pair in pairs if pair[0] in _FORMAT_OPTIONS and pair[1] in _FORMATS]
    if len({option for option, _ in formats}) < len(_FORMAT_OPTIONS):
        return False
    if pairs[-1] in formats and any(word.startswith(":::") for word in arguments):
        return True  # they would be taken for inputs
    for index, (option, script) in enumerate(pairs):
        if option == "-encodedCommand":
            return not (script and any(map(_is_powershell, arguments[:index])))
    return False


def _is_powershell(word: str) -> bool:
    return word.replace("\\", "/").rpartition("/")[2].lower().removesuffix(".exe") in _POWERSHELLS
