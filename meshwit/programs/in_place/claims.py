"""Decides which paths belong to a run, from what it names and from what earlier runs have changed. Core.

A command does not say which of its words are outputs. But a run that was given `a.mov` and has written `out/a.mp4`
shows that the run for `b.mov` will write `out/b.mp4`, whether or not the command names that file.

Paths are strings with `/`. They are compared regardless of case, which at worst makes two runs take turns.
"""

import posixpath
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from meshwit.programs.in_place.channel import Company
from meshwit.workspace.paths import fold_name

SHAPES_MAX: Final = 64
"""Temporary files with random names would add a shape for every run."""
_LETTER: Final = r"[^\W\d_]"

type _Form = tuple[int, int]
"""The position of an argument, and which part of it: see `_list_parts`."""
type _Shape = tuple[str | _Form, ...]
"""A path in which the parts that came from arguments are left open."""


@dataclass(eq=False)
class Claim:
    """What one run in place, or one commit of a run in a copy, does in the folder.

    Attributes:
        values: its arguments.
        named: the paths that it names.
        outputs: those that it is expected to change, by their folded names.
        is_commit: it changes exactly its `outputs`.
        error: why its result cannot be trusted.
    """

    company: Company
    values: Sequence[str]
    named: Sequence[str]
    outputs: dict[str, str] = field(default_factory=dict)
    is_commit: bool = False
    error: str = ""

    @cached_property
    def folded(self) -> frozenset[str]:
        """The folded names of the `named` paths."""
        return frozenset(map(fold_name, self.named))

    @cached_property
    def parts(self) -> dict[_Form, str]:
        """The parts of its arguments after which a file may be named."""
        return {
            (position, kind): part
            for position, value in enumerate(self.values)
            for kind, part in enumerate(_list_parts(value, self.folded))
            if part.strip("./")
        }

    @cached_property
    def _search(self) -> re.Pattern[str]:
        parts = sorted(set(self.parts.values()), key=len, reverse=True)
        return re.compile("|".join(map(_match_whole, parts)) or "(?!)", re.IGNORECASE)

    def add_outputs(self, paths: Iterable[str]) -> None:
        """Expect it to change these paths."""
        self.outputs |= {fold_name(path): path for path in paths}

    def find_shared(self, other: Claim) -> str:
        """Return a path that one of two claims changes and the other one uses; empty if there is none."""
        for writer, user in (self, other), (other, self):
            for name, path in writer.outputs.items():
                if name in user.outputs or name in user.folded:
                    return path
        return ""

    def rank(self, path: str) -> tuple[int, ...]:
        """How clearly a changed path is this run's own. It is empty if the path has nothing to do with the run."""
        if (name := fold_name(path)) in self.folded or name in self.outputs:
            return (3,)
        if not (matches := list(self._search.finditer(path))):
            return ()
        is_expected = fold_name(_cut_after(path, matches[0].end())) in self.outputs
        return 2 if is_expected else 1, -matches[0].start(), sum(len(match[0]) for match in matches)

    def generalize(self, path: str) -> set[_Shape]:
        """Return the shapes that a path may have; none unless it is named after an argument.

        For `a.mov`, `a.log` may be `{.}.log` or `{/.}.log`, which differ for another run. What is below a folder of
        the run's own does not matter, unless the run names it.
        """
        if not (first := self._search.search(path)):
            return set()
        path = path if fold_name(path) in self.folded else _cut_after(path, first.end())
        return {self._find_shape(path, kind) for kind in {kind for _, kind in self.parts}}

    def _find_shape(self, path: str, preferred_kind: int) -> _Shape:
        shape: list[str | _Form] = []
        end = 0
        for match in self._search.finditer(path):
            forms = [form for form, part in self.parts.items() if fold_name(part) == fold_name(match[0])]
            used = {piece[0] for piece in shape if isinstance(piece, tuple)}
            if forms:  # of equal arguments, each is likely to appear once
                form = min(forms, key=lambda form: (form[0] in used, form[1] != preferred_kind))
                shape += path[end : match.start()], form
                end = match.end()
        return (*shape, path[end:])


class KnownOutputs:
    """What the job's runs have changed so far."""

    def __init__(self) -> None:
        self._shapes: set[tuple[_Shape, bool]] = set()
        self._named: set[str] = set()

    def learn(self, claim: Claim, changed: Iterable[str]) -> None:
        """Note the paths of its own that a run has changed."""
        for path in changed:
            if is_named := fold_name(path) in claim.folded:
                self._named.add(fold_name(path))
            if len(self._shapes) < SHAPES_MAX:
                self._shapes.update((shape, is_named) for shape in claim.generalize(path))

    def predict(self, claim: Claim) -> None:
        """Add to the outputs of a run that has not started."""
        claim.add_outputs(path for path in claim.named if fold_name(path) in self._named)
        for shape, is_named in self._shapes:
            if all(isinstance(piece, str) or piece in claim.parts for piece in shape):
                path = "".join(piece if isinstance(piece, str) else claim.parts[piece] for piece in shape)
                claim.add_outputs([path] if not is_named or fold_name(path) in claim.folded else [])


def _list_parts(value: str, named: frozenset[str]) -> tuple[str, ...]:
    """As `{}`, `{.}`, `{/}` and `{/.}`, and without all extensions. Inputs share folders, so `{//}` must be named."""
    folder, name = posixpath.split(value)
    stems = posixpath.splitext(name)[0], name.partition(".")[0]
    return value, posixpath.splitext(value)[0], name, *stems, folder if fold_name(folder) in named else ""


def _match_whole(part: str) -> str:
    """`clip1` is not found in `clip12`, nor `a` in `data`."""

    def alike(character: str) -> str:
        return r"\d" if character.isdecimal() else _LETTER if character.isalpha() else "(?!)"

    return f"(?<!{alike(part[0])}){re.escape(part)}(?!{alike(part[-1])})"


def _cut_after(path: str, position: int) -> str:
    """The path up to the end of the name that contains this position."""
    return path[:position] + path[position:].partition("/")[0]
