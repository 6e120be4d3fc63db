"""A job of `meshwit each` that is recorded: what its leader needs to prepare the runs, and what it keeps of them."""

import os
from collections.abc import Sequence
from functools import cached_property
from typing import Any

import msgspec

from meshwit.model.display_text import one_line
from meshwit.programs.run_preparation import CommandOptions
from meshwit.programs.templates import Inputs, Template
from meshwit.workspace.file_view.availability import ViewTerms
from meshwit.workspace.paths import display_path


class CommandPlan(msgspec.Struct, frozen=True, dict=True):
    """The command and its options. Strings of the user are bytes, since they need not be valid Unicode.

    Attributes:
        jobs: runs at a time; 0 for all slots.
        view: None if the runs use copies.
        is_unrestricted: see `CallerFolder`.
        system: the caller's value of `os`.
    """

    text: bytes
    names: list[bytes]
    marker: bytes
    repeats_words: bool
    include: list[bytes]
    variables: list[str]
    timeout_s: float | None
    local_paths: tuple[bytes, ...]
    jobs: int
    tries: int
    halt: str
    view: ViewTerms | None
    is_unrestricted: bool
    cache: bool = False
    cache_by: str = ""
    system: str = ""

    @cached_property
    def template(self) -> Template:
        """Makes the command of a run."""
        names = list(map(os.fsdecode, self.names))
        text, marker = os.fsdecode(self.text), os.fsdecode(self.marker)
        return Template(text, names, marker, repeats_words=self.repeats_words, system=self.system)

    @property
    def options(self) -> CommandOptions:
        """The options that all runs share."""
        include = list(map(os.fsdecode, self.include))
        return CommandOptions(
            include,
            self.variables,
            timeout_s=self.timeout_s,
            local_paths=self.local_paths,
            cache=self.cache,
            cache_by=self.cache_by,
        )


def pack_input(number: int, values: Sequence[str]) -> list[Any]:
    """The item of a run: its text for people, and its encoded number and values."""
    encoded = list(map(os.fsencode, values))
    return [one_line(display_path(b" ".join(encoded)), 200), msgspec.msgpack.encode((number, encoded))]


def unpack_input(encoded: bytes, slot: int) -> Inputs:
    """Decode the inputs of a run from the second part of its item. Raises ValueError."""
    number, values = msgspec.msgpack.decode(encoded, type=tuple[int, list[bytes]])
    return Inputs(list(map(os.fsdecode, values)), number, slot)
