"""Makes GNU make pass each recipe to a launcher, without changing what a Makefile sees.

Overriding `SHELL` would lose the Makefile's own, and put the launcher into every script that is generated with
`$(SHELL)`. Instead, a script is put before the `.SHELLFLAGS`, so make runs `$(SHELL) SCRIPT $(SHELL) FLAGS RECIPE`.
That must happen after the Makefile was read, which is when make expands `GPATH`. Sub-makes inherit that variable.

Wherever the hook is not in effect, as in a Makefile that sets `GPATH`, make simply runs the recipes itself.
"""

import contextlib
import os
import re
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from meshwit.client.launching import launcher
from meshwit.system.known_tools import SHELLS

VARIABLE: Final = "GPATH"
PREFIX: Final = "meshwit-make-"
"""The name of the hook's folder begins with this."""
_SHELL_WORDS: Final = (*SHELLS.names, "env", "perl", "python", "python3", "python3.%")
_SHELL_OPTIONS: Final = "-e -u -o -E -eu -ue -eo -uo -euo -ueo -Eeuo -eEuo pipefail errexit nounset --norc --noprofile"
"""A `SHELL` that has only these words can run the script."""
_SCRIPT: Final = """#!/bin/sh
''':'
{cat} /proc/$$/environ 2>/dev/null >{folder}/$$ || :
exec {line} "$@"
'''
import os, sys
os.execv({words[0]!a}, {words!a} + sys.argv[1:])
"""
"""The script is valid in shells and in Python, and Perl obeys its first line. A shell changes variables, so the script
saves those that it was given."""
_LAUNCH: Final = (
    "import os, sys; sys.path.append(sys.argv[1]); import launcher; "
    "launcher.use_server(sys.argv[2], sys.argv[3:]); launcher.become(sys.argv[3:], os.environ)"
)
_PLAIN_LINE: Final = re.compile(r"""(?s)(?>(?:[^#;"*?\[\]&|<>(){}$`^~!'\\\n]|\\.|'[^']*')*)""")
_OF_SHELL: Final = re.compile(
    r"(?s).*=.*|[.:]|alias|bg|break|case|cd|command|continue|eval|exec|exit|export|fc|fg|for|getopts|hash|if|jobs|login|"
    r"logout|read|readonly|return|set|shift|test|times|trap|type|ulimit|umask|unalias|unset|wait|while"
)


class MakeHook:
    """Writes the script through which make starts its recipes.

    It goes into an empty private folder whose path needs no quotes. Raises OSError.

    Attributes:
        address: of the socket to which launchers connect.
    """

    def __init__(self, folder: Path) -> None:
        self._folder, self.address, script = folder, str(folder / "socket"), folder / "shell"
        words = [sys.executable, "-IS", "-c", _LAUNCH, os.path.dirname(launcher.__file__), self.address]
        cat = shlex.quote(shutil.which("cat") or "/bin/cat")
        script.write_bytes(os.fsencode(_SCRIPT.format(cat=cat, folder=folder, line=shlex.join(words), words=words)))
        unknown = f"$$(filter-out {' '.join(_SHELL_WORDS)} {_SHELL_OPTIONS},$$(notdir $$(SHELL)))"
        assignment = f"override .SHELLFLAGS = $$(if {unknown},,{script} $$(SHELL) )$(value .SHELLFLAGS)"
        is_due = f"$(if $(findstring {script},$(value .SHELLFLAGS)),,$(realpath {script}))"
        self._code = f"$(if {is_due},$(eval {assignment}))"

    def add_to(self, variables: Mapping[str, str]) -> dict[str, str]:
        """The variables for make."""
        return {**variables, VARIABLE: variables.get(VARIABLE, "") + self._code}

    def remove_from(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return the variables without what `add_to` has added."""
        plain = dict(variables)
        if rest := plain.pop(VARIABLE, "").replace(self._code, ""):
            plain[VARIABLE] = rest
        return plain

    def take_variables(self, pid: int) -> dict[str, str]:
        """Those that make has given a recipe; none if they were not saved."""
        with contextlib.suppress(OSError):
            entries = os.fsdecode((file := self._folder / str(pid)).read_bytes()).split("\0")
            file.unlink()
            return dict(entry.split("=", 1) for entry in entries if "=" in entry[1:])
        return {}


def find_arguments(call: Sequence[str]) -> Sequence[str]:
    """What make would have started. It runs plain lines without a shell, whose own `echo` behaves differently."""
    *shell, line = call
    if shell not in (["/bin/sh", "-c"], ["/bin/sh", "-ec"]) or not _PLAIN_LINE.fullmatch(line):
        return call
    words = shlex.split(re.sub(r"\\\n|(\\.|'[^']*')", lambda found: found[1] or "", line))
    return words if words and words[0] and not _OF_SHELL.fullmatch(words[0]) else call
