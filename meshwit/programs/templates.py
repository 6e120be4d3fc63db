"""Commands with replacement strings such as `{}`, `{2/.}` and `{name}`. Pure."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from meshwit.lazy import lazy_module
from meshwit.named_paths.shell_syntax import ShellScanner
from meshwit.programs.portability.path_parts import take_part
from meshwit.system import SYSTEM

PERL_EXPRESSION: Final = r"\{=(?s:.*?)=\}"
_NAME: Final = re.compile(r"(?<!\$)\{([^\W\d]\w*)(?:\.|/|//|/\.)?\}")
_map_names = lazy_module("meshwit.lang.map_key_matching")


class Inputs(NamedTuple):
    """What the replacement strings of one run stand for."""

    values: Sequence[str] = ()
    number: int = 1
    slot: int = 1


class Replacement(NamedTuple):
    """What a replacement string makes of one value. If it `is_code`, the user has asked that it is not quoted."""

    text: str
    is_code: bool = False
    skips_run: bool = False


class ComputedField(NamedTuple):
    """A replacement string.

    Attributes:
        position: of its value; 0 for each value, and None if it takes none.
        is_volatile: a later job may compute something else for the same run.
        may_be_command: at the start of a command, it is shell code.
        needs_value: it vanishes in a run without values, instead of being computed from an empty one.
    """

    position: int | None
    compute: Callable[[str, Inputs], Replacement]
    uses_slot: bool = False
    uses_number: bool = False
    is_volatile: bool = False
    may_skip: bool = False
    may_be_command: bool = False
    needs_value: bool = False

    def expand(self, inputs: Inputs, every: Sequence[str]) -> list[Replacement]:
        """Return the replacements for a run, where `{}` stands for `every`. Raises ValueError."""
        if self.position is None or not (self.position or every or self.needs_value):
            return [self.compute("", inputs)]
        if abs(self.position) > len(inputs.values):
            return []
        chosen = [inputs.values[self.position - (self.position > 0)]] if self.position else every
        return [self.compute(value, inputs) for value in chosen]


class FieldSyntax(Protocol):
    """Further replacement strings. `pattern` matches them, and has no groups."""

    pattern: str

    def parse(self, written: str, positions: Mapping[str, int]) -> ComputedField:
        """The meaning of a match, given the positions of the named values. Raises ValueError."""


_COUNTERS: Final = {
    "#": ComputedField(None, lambda _, inputs: Replacement(str(inputs.number)), uses_number=True),
    "%": ComputedField(None, lambda _, inputs: Replacement(str(inputs.slot)), uses_slot=True),
}


def _value_field(position: int, modifier: str, system: str) -> ComputedField:
    return ComputedField(
        position,
        lambda value, _: Replacement(take_part(modifier, value, system) if modifier else value),
        may_be_command=position in (0, 1) and not modifier,
        needs_value=True,
    )


def _other_spellings(text: str, positions: dict[str, int]) -> dict[str, int]:
    """The names in a text that differ from exactly one known name only in case, spaces and underscores."""
    written = (name for name in _NAME.findall(text) if name not in positions)
    return {name: positions[known] for name in written if (known := _map_names.known_name(positions, name))}


class Template:
    """A command or other text with replacement strings.

    Args:
        names: the names of the values, by position.
        marker: stands for all values, in place of `{}`.
        repeats_words: a word with `{}` is repeated for each value: `-i{}` becomes `-ia -ib`.
        system: the caller's value of `os`, by whose rules values are split as paths.

    Attributes:
        literals: the text between the replacement strings.
        unknown_names: those in braces that are not replaced.
        is_volatile: a later job may make another text for the same run.

    Raises:
        ValueError: the text has a Perl expression, and there is no `syntax` that accepts it.
    """

    def __init__(
        self,
        text: str,
        names: Sequence[str] = (),
        marker: str = "{}",
        *,
        repeats_words: bool = False,
        syntax: FieldSyntax | None = None,
        system: str = SYSTEM.name,
    ) -> None:
        if syntax is None and (found := re.search(PERL_EXPRESSION, text)):
            raise ValueError(f"Perl expressions are supported only on the command line: {found[0]}")
        further = syntax.pattern if syntax else "(?!)"
        self._repeats_words = repeats_words
        self._names, self._marker, self._syntax, self._system = names, marker, syntax, system
        positions = {name: place for place, name in enumerate(names, 1) if name}
        positions |= _other_spellings(text, positions)
        written_names = _NAME.findall(re.sub(further, " ", text))
        self.unknown_names = [name for name in dict.fromkeys(written_names) if name not in positions]
        spelled = (re.escape(name) if name in names else rf"(?<!\$\{{){re.escape(name)}" for name in positions)
        keys = "|".join([*spelled, r"-?\d{1,9}"])
        pattern = rf"(?s){re.escape(marker)}|\{{([#%])\}}|\{{(?!\}})({keys})?(\.|/|//|/\.)?\}}|({further})|(\s+|.)"
        self._words: list[list[str | ComputedField]] = [[]]
        for found in re.finditer(pattern, text):
            counter, key, modifier, computed, literal = found.groups("")
            word = self._words[-1]
            if syntax and computed:
                word.append(syntax.parse(computed, positions))
            elif not literal:
                position = positions.get(key) or int(key or 0)
                word.append(_COUNTERS.get(counter) or _value_field(position, modifier, system))
            elif literal.isspace() and repeats_words:
                self._words += [[literal], []]
            elif word and isinstance(word[-1], str):
                word[-1] += literal
            else:
                word.append(literal)
        fields = [part for word in self._words for part in word if isinstance(part, ComputedField)]
        self.literals = [part for word in self._words for part in word if isinstance(part, str)]
        self.has_fields = bool(fields)
        self.uses_slot = any(field.uses_slot for field in fields)
        self.uses_number = any(field.uses_number for field in fields)
        self.is_volatile = self.uses_slot or any(field.is_volatile for field in fields)

    def with_text(self, text: str) -> Template:
        """Return a template for another text, with the same replacement strings. Raises ValueError."""
        return Template(text, self._names, self._marker, syntax=self._syntax, system=self._system)

    def text(self, inputs: Inputs) -> str:
        """Insert the values as they are."""
        pieces = self._pieces(inputs)
        return "".join(each if isinstance(each, str) else " ".join(value.text for value in each) for each in pieces)

    def command(self, inputs: Inputs, is_file: Callable[[str], bool] = lambda _: True) -> str:
        """Insert the values so that a shell takes them literally. Raises ValueError where that is impossible.

        A value that begins the command is shell code, unless it `is_file`.
        """
        scanner, written = ShellScanner(), list[str]()

        def write(text: str) -> None:
            written.append(text)
            scanner.feed(text)

        for place, piece in enumerate(self._pieces(inputs)):
            if isinstance(piece, str):
                write(piece)
                continue
            first = self._words[0][0] if place == 0 else ""
            is_command = isinstance(first, ComputedField) and first.may_be_command
            for at, (value, is_code, _) in enumerate(piece):
                write(" " if at else "")
                write(value if is_code or (is_command and not is_file(value)) else scanner.literal(value))
        return "".join(written)

    def _pieces(self, inputs: Inputs) -> list[str | list[Replacement]]:
        pieces: list[str | list[Replacement]] = []
        for word in self._words:
            takes_all = any(isinstance(each, ComputedField) and each.position == 0 for each in word)
            repeats = self._repeats_words and takes_all and inputs.values
            for at, every in enumerate([[each] for each in inputs.values] if repeats else [inputs.values]):
                pieces += [" "] if at else []
                pieces += [each if isinstance(each, str) else each.expand(inputs, every) for each in word]
        return pieces
