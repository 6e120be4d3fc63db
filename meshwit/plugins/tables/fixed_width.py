"""Find the columns in space-aligned text, as printed by a till or an instrument."""

import re
from collections import Counter
from collections.abc import Sequence
from itertools import groupby, pairwise

from meshwit.model.activity_warnings import warn
from meshwit.plugins.tables.header_detection import has_values

_GAP, _BLANKS = re.compile(r" {2,}"), re.compile(r" +")
_NUMBER = re.compile(r"-?\d+(\.\d+)?([eE][+-]?\d+)?|-?\d\.\d+D[+-]\d+|nan|-?inf")
_RULE = re.compile(r"^ *+[-=]{3,}+(?>(?: ++[-=]{2,}+)*) *+\r?$", re.MULTILINE)
"""A rule below the header or above the totals."""
_BETWEEN_WORDS = re.compile(r"(?<=\S) +(?=\S)")
_BETWEEN_CELLS = re.compile(r"[^\s,] {2,}+[^\s,]")
_TITLE = re.compile(r"(?:(?!.*\S  +\S).*\n){1,12} *\r?\n(?=.*\S  +\S)")
"""Lines without columns, and an empty one."""
_MARKED = re.compile(r"# (\S++(?>(?: \S++)*))\r?\n(\S++(?>(?: \S++)*))\r?\n")
_CSV_NAMES = re.compile(r"\D, ?\D")
_EXAMINED_CHARS = 20_000


def is_aligned(text: str) -> bool:
    """True if commas are part of the values: most lines have wide gaps, the first such line has no comma (or only
    `Debit, EUR` above amounts), and no comma-separated header follows."""
    sample = _RULE.sub("", text[:_EXAMINED_CHARS])
    lines = [line for line in sample.split("\n") if line.strip()]
    wide = [*filter(_BETWEEN_CELLS.search, lines)]
    if 2 * len(wide) <= len(lines) or re.search(r'[;\t|]|,"', sample):
        return False
    narrow = (line for line in lines[lines.index(wide[0]) :] if not _BETWEEN_CELLS.search(line))
    are_amounts = not re.search(r",(?! )", wide[0]) and not re.search(r"\D,|,\D", "\n".join(wide[1:]))
    return ("," not in wide[0] or (are_amounts and len(wide) > 1)) and not any(
        _CSV_NAMES.search(line) for line in narrow
    )


def with_tabs(text: str, what: str) -> str:
    """Convert space-aligned columns to tab-separated ones; return other text unchanged."""
    text = _without_mark(text)
    if (title := _TITLE.match(text, 0, _EXAMINED_CHARS)) and is_aligned(text):
        count = title[0].count("\n")
        names, _, below = text[title.end() :].partition("\n")
        if not has_values(_GAP.split(names.strip())) and has_values(below[:_EXAMINED_CHARS].split()):
            return title[0] + _with_tabs("\n" * count + text[title.end() :], what).split("\n", count)[-1]
    return _with_tabs(text, what)


def _without_mark(text: str) -> str:
    """The text without the `# ` that `numpy.savetxt` puts before the names."""
    found = _MARKED.match(text, 0, _EXAMINED_CHARS)
    names, first = (each.split() for each in (found.groups() if found else ("", "")))
    is_marked = len(names) == len(first) > 1 and all(map(_NUMBER.fullmatch, first)) and not has_values(names)
    return text.removeprefix("# ") if is_marked else text


def _with_tabs(text: str, what: str) -> str:
    placed = _RULE.sub("", text).split("\n")
    if (rule := _RULE.search(text)) and (at := text.count("\n", 0, rule.start())) and _GAP.search(placed[at - 1]):
        placed[at - 1 : at + 1] = "", placed[at - 1]  # a gap below the names would make them a title
    lines = [line.strip() for line in placed]
    for gap in (_GAP, _BLANKS):
        rows = [gap.split(line) for line in lines if line]
        below = [cell for row in rows[1:] for cell in row]
        if len({*map(len, rows)}) == 1 and len(rows[0]) > 1 and (gap is _GAP or all(map(_NUMBER.fullmatch, below))):
            return "\n".join(gap.sub("\t", line) for line in lines)
    if (split := _split_at_common_gaps(placed)) is not None:
        return split
    widths = {number: len(_GAP.split(line)) for number, line in enumerate(lines, 1) if line}
    for width, count in Counter(widths.values()).most_common(1):
        if width > 1 and 2 * count > len(widths):
            odd = next(number for number, each in widths.items() if each != width)
            warn(
                "format-assumed",
                f"{widths[odd]} values where others have {width}, so each line counts as one text",
                f"{what}, line {odd}",
            )
    return text


def _split_at_common_gaps(lines: Sequence[str]) -> str | None:
    """Insert tabs where all lines have a space between two header names; None if there is no such position."""
    filled = [line.rstrip() for line in lines if line.strip()]
    cuts: list[int] = []
    for gap in _BETWEEN_WORDS.finditer(filled[0]) if len(filled) > 2 else ():
        cut = _widest_blank(filled, range(*gap.span()))
        if len(gap[0]) > 1 and cut is None:
            return None
        if cut is not None and (len(gap[0]) > 1 or _are_separate_columns(filled[1:], cuts[-1] if cuts else 0, cut)):
            cuts.append(cut)
    if not cuts:
        return None
    return "\n".join("\t".join(line[start:end] for start, end in pairwise([0, *cuts, None])) for line in lines)


def _widest_blank(lines: Sequence[str], places: range) -> int | None:
    """The start of the widest run of positions blank in all lines; words in titles may line up by chance."""
    by_kind = groupby(places, lambda at: not any(line[at : at + 1].strip() for line in lines))
    runs = [list(run) for is_blank, run in by_kind if is_blank]
    return max(reversed(runs), key=len)[0] if runs else None


def _are_separate_columns(lines: Sequence[str], start: int, at: int) -> bool:
    """True if values occur on both sides of a single space in the header, and never as close together as words."""
    near = [line[at - 1 : at + 2] for line in lines]
    has_both = any(line[start:at].strip() and line[at + 1 : at + 2].strip() for line in lines)
    return has_both and not any(map(_BETWEEN_WORDS.search, near))
