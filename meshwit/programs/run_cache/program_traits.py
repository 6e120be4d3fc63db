"""Looks up one program of a run in the table of known tools. Core."""

import posixpath
import re

from meshwit.system import known_tools
from meshwit.system.known_entries import KnownTools, name_tool
from meshwit.workspace.input_trace import TracedProgram


class ProgramTraits:
    """Describes what is known of one program. A binary in the run's `folder` is never taken for a known tool.

    Attributes:
        name: empty unless it is installed.
    """

    def __init__(self, program: TracedProgram, folder: bytes) -> None:
        started_as, *self.arguments = program.arguments.removesuffix(b"\0").split(b"\0")
        self._is_login, binary = started_as.startswith(b"-"), program.executable
        name = name_tool(started_as if known_tools.MULTI_CALL_BINARIES.matches(name_tool(binary)) else binary)
        self.name = name if known_tools.INSTALLED_TOOLS.matches(binary) and posixpath.dirname(binary) != folder else b""
        self.is_shell, self.is_standard = self.is_in(known_tools.SHELLS), self.is_in(known_tools.STANDARD_TOOLS)

    def is_in(self, row: KnownTools) -> bool:
        """Whether a row of the table covers it, with its options."""
        return row.matches_call(self.name, self.arguments)

    @property
    def shell_command(self) -> bytes | None:
        """The command of bash or dash, if it was started as `sh -c COMMAND`, and not as a login shell."""
        is_inline = len(self.arguments) == 2 and re.fullmatch(rb"-[eu]*c[eu]*", self.arguments[0])
        return self.arguments[1] if is_inline and self.is_in(known_tools.PLAIN_SHELLS) and not self._is_login else None

    @property
    def overwrites_anyway(self) -> bool:
        """Whether it tests for its output, but replaces a file that it finds there."""
        return any(map(self.is_in, (known_tools.COMPILERS, known_tools.OVERWRITERS, known_tools.RENAMERS)))

    def compiles_to(self, path: bytes) -> bool:
        """Whether it is part of a compiler that has a file of this name as its output."""
        outputs = (word for option, word in zip(self.arguments, self.arguments[1:], strict=False) if option == b"-o")
        return self.is_in(known_tools.COMPILERS) and posixpath.basename(path) in map(posixpath.basename, outputs)

    def clears(self, path: bytes) -> bool:
        """Whether it is `rm -f` for a file of this name."""
        return self.is_in(known_tools.REMOVERS) and posixpath.basename(path) in map(posixpath.basename, self.arguments)

    def ensures_folder(self, path: bytes) -> bool:
        """Whether it is `mkdir -p` for a folder of this name."""
        names = (name for word in self.arguments for name in word.split(b"/"))
        is_quiet = not any(word.startswith(b"-") and b"v" in word for word in self.arguments)
        return self.is_in(known_tools.FOLDER_MAKERS) and is_quiet and posixpath.basename(path) in names
