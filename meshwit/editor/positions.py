"""Convert between character offsets and editor lines and columns.

Editors count columns in code units, usually UTF-16, where a character above U+FFFF takes two.
"""

import re
from bisect import bisect_right

from lsprotocol.types import Position, PositionEncodingKind, Range

from meshwit.lang.syntax.tree import Span

_LINE_BREAK = re.compile(r"\r\n|\r|\n")
_CODECS = {
    PositionEncodingKind.Utf8: ("utf-8", 1),
    PositionEncodingKind.Utf16: ("utf-16-le", 2),
    PositionEncodingKind.Utf32: ("utf-32-le", 4),
}
"""Each encoding's Python name and bytes per code unit."""


class PositionMap:
    """Position mapping for one document, in the negotiated encoding."""

    def __init__(self, text: str, encoding: PositionEncodingKind | str | None = None) -> None:
        self.text = text
        self._codec, self._unit = _CODECS[PositionEncodingKind(encoding or PositionEncodingKind.Utf16)]
        self._starts = [0, *(found.end() for found in _LINE_BREAK.finditer(text))]

    def offset(self, position: Position) -> int:
        """The offset of a position; the nearest one if the text has none there."""
        if position.line >= len(self._starts):
            return len(self.text)
        start = self._starts[position.line]
        following = self._starts[position.line + 1 :][:1]
        line = self.text[start : following[0]].rstrip("\r\n") if following else self.text[start:]
        before = line.encode(self._codec, "replace")[: position.character * self._unit]
        return start + len(before.decode(self._codec, "ignore"))

    def position(self, offset: int) -> Position:
        """The position of an offset, which may be one past the end."""
        line = bisect_right(self._starts, offset) - 1
        before = self.text[self._starts[line] : offset]
        return Position(line, len(before.encode(self._codec, "replace")) // self._unit)

    def range(self, span: Span) -> Range:
        """The range of a span."""
        return Range(self.position(span[0]), self.position(span[1]))
