"""Decides which template may serve a Python program, and what a new one imports. Core."""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from meshwit.codec import Buffer
from meshwit.pycall.program_imports import ProgramImports, name_package
from meshwit.system.known_tools import SHELL_BOOKKEEPING
from meshwit.workspace.file_view.call_protocol import ViewedPython

FAILURES_MAX: Final = 3
"""After this many of its templates have crashed or met an unsafe module, a program does without. It waits for each."""
_OF_THE_SHELL: Final = frozenset({"PWD", *SHELL_BOOKKEEPING.names})
"""A shell changes these from one command to the next."""


class ProgramStart(msgspec.Struct, frozen=True):
    """What may differ between the programs of one template.

    Attributes:
        token: the program's tenant.
        job: one of its jobs, for the view.
        own_path: see `ProgramImports`.
    """

    token: str
    job: str
    folder: str
    own_path: tuple[str, ...]


class TemplateOrder(msgspec.Struct, frozen=True):
    """What a template loads, with the variables, module path and thread limit of its first program."""

    modules: tuple[str, ...]
    variables: dict[str, str]
    path: list[str]
    cores: int
    program: ProgramStart


@dataclass(eq=False)
class PythonProgram:
    """One step of a Python caller, whose processes may come from a template.

    Attributes:
        viewed: how a template starts in a view; None on the caller's device.
        needed: the modules that its first calls load; None until those have arrived.
        failures: see `FAILURES_MAX`.
    """

    start: ProgramStart
    imports: ProgramImports
    variables: dict[str, str]
    path: list[str]
    cores: int
    viewed: ViewedPython | None = None
    needed: tuple[str, ...] | None = None
    failures: int = 0
    software: Hashable = field(init=False)
    """Equal for programs with the same interpreter and folders of packages."""
    key: Hashable = field(init=False)
    """Equal for programs that import under the same conditions, as far as those are known without the files."""

    def __post_init__(self) -> None:
        viewed = self.viewed
        interpreter = viewed and (viewed.device, viewed.caller.python, viewed.caller.user, viewed.caller.group)
        self.software = interpreter, tuple(entry for entry in self.path if entry not in self.start.own_path)
        variables = frozenset(pair for pair in self.variables.items() if pair[0] not in _OF_THE_SHELL)
        self.key = self.software, variables, self.cores, viewed and (viewed.access, viewed.local_paths)

    def note_calls(self, pickles: Iterable[Buffer]) -> None:
        """Learn from its first batch what a template should import."""
        self.needed = self.imports.find_needed(pickles)

    def select_modules(self, unsafe: Mapping[str, object]) -> tuple[str, ...]:
        """Return what a new template imports for it. Before its first calls, that is all that its code imports."""
        wanted = self.imports.stated if self.needed is None else self.needed
        selected = []
        for name in wanted:
            if not any(f"{name}.".startswith(f"{other}.") for other in unsafe):
                selected.append(name)
            elif name_package(name) in self.imports.for_effects:  # the later ones may depend on those
                break
        return tuple(selected)

    def accepts(self, modules: Sequence[str], unsafe: Mapping[str, object], *, is_ready: bool) -> bool:
        """Whether a template with its key and these modules should serve it.

        Imports have side effects, so the template must have none that the program has not made.
        """
        wanted = set(map(name_package, self.select_modules(unsafe)))
        offered = set(map(name_package, modules))
        # One that is still loading could keep the program waiting for packages that it does not need.
        return self.imports.loaded.issuperset(modules) and (wanted <= offered if is_ready else wanted == offered)

    def order(self, unsafe: Mapping[str, object]) -> TemplateOrder:
        """Describe a new template for it."""
        return TemplateOrder(self.select_modules(unsafe), self.variables, self.path, self.cores, self.start)
