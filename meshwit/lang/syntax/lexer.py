"""The lexer: source text to tokens, in one pass of one regular expression.

Tokens are parallel lists, not objects, because a script of 10,000 lines has 100,000 of them. Comments are kept apart
for the formatter. Unreadable text becomes a diagnostic here. If its meaning is plain (`&` for `&&`, `'text'`), the
token meant takes its place; otherwise `gaps` gets the index of the next token, and the parser reports nothing there.
"""

import re
import unicodedata

import msgspec

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.syntax.tree import Span
from meshwit.lazy import lazy_pattern

# Kinds of tokens; a mark's kind is its own text: `(`, `=>`, `&&`.
NAME = "name"
NUMBER = "number"
STRING = "string"
CONSTANT = "constant"
END = "end"

LOOKAHEAD = 4
"""The number of END tokens that close the lists, so that the parser can look ahead without checking for the end."""

CONSTANTS: dict[str, bool | None] = {"true": True, "false": False, "NULL": None}

MARKS = ("=>", "==", "!=", "<=", ">=", "&&", "||", *"()[]{};:,.=<>!+-*/%")
_KINDS = {mark: mark for mark in MARKS} | dict.fromkeys(CONSTANTS, CONSTANT)


class SourceLimits(msgspec.Struct, frozen=True):
    """Limits on the size of a script. Beyond a limit there is a diagnostic, never an exception or an endless wait.

    Attributes:
        source_chars: length of the source text.
        string_chars: length of one string literal.
        array_items: items of one array literal.
        integer_digits: digits of one integer literal; the checker decides what a type can hold.
        decimal_chars: length of one number literal with a fraction or an exponent.
        block_depth: blocks within blocks. Too high, and code that walks the tree exhausts the stack.
        expression_depth: expressions within expressions, and operators in a row; likewise.
        diagnostics: the number of reports after which the parser gives up.
    """

    source_chars: int = 4 * 1024 * 1024
    string_chars: int = 1024 * 1024
    array_items: int = 100_000
    integer_digits: int = 40
    decimal_chars: int = 400
    block_depth: int = 64
    expression_depth: int = 100
    diagnostics: int = 1000


class Tokens(msgspec.Struct):
    """The tokens of one source text, as parallel lists closed by `LOOKAHEAD` tokens of kind END.

    Attributes:
        kinds: NAME, NUMBER, STRING, CONSTANT, END or the mark itself.
        texts: as written; a string has its quotes.
        starts: offset of the first character.
        ends: offset past the last character.
        comments: spans of the comments, tildes included.
        gaps: indices of tokens before which unreadable text was skipped and reported.
        diagnostics: the reports about unreadable text.
    """

    kinds: list[str]
    texts: list[str]
    starts: list[int]
    ends: list[int]
    comments: list[Span]
    gaps: set[int]
    diagnostics: list[Diagnostic]


# Possessive quantifiers: nothing here can match in a second way, so the engine never backtracks.
_TOKEN = re.compile(
    r"""
    [\s\ufeff]*+
    (?:
        ( [^\W\d]\w*+ | [(){}\[\];:,.] | => | [=!<>]=?+ | && | \|\| | -(?!>) | /(?![/*]) | [+*%] )
      | ( [0-9]++ (?> (?:\.[0-9]++)? (?:[eE][+-]?[0-9]++)? ) (?![\w.]) )
      | ( "[^"\\\r\n]*+ (?>(?:\\[^\r\n][^"\\\r\n]*+)*)" )
      | ( ~[^~]*+~ )
      | ( [^\s\ufeff] )
      | \Z
    )
    """,
    re.VERBOSE,
)
_WORD, _NUMBER, _STRING, _COMMENT, _FAULT = range(1, 6)

_UNREADABLE = lazy_pattern(
    r"""
      (?P<comment>  //[^\r\n]*+ | \#[^\r\n]*+ | /\*(?s:.*?)(?:\*/|\Z) )
    | (?P<open>     ~[^~]*+ )
    | (?P<quotes>   '[^'\r\n]*+' | `[^`\r\n]*+` | [\u201c\u201d\u201e][^"\u201c\u201d\u201e\r\n]*+["\u201c\u201d] )
    | (?P<string>   ["'\u201c\u201d\u201e] [^\r\n]*+ )
    | (?P<number>   [0-9](?>(?:[eE][+-]|[\w.])*) )
    | (?P<operator> -> | [&|×÷≠≤≥–−] )
    | (?P<other>    [^\s\w(){}\[\];:,.=!<>+\-*/%~"'0-9&|×÷≠≤≥–−]++ | . )
    """,
    re.VERBOSE,
)

_HELD_VALUE = lazy_pattern(r"\$\{([^{}]*)\}")
"""Another language's string interpolation: `${n}`."""

_COLOUR = lazy_pattern(r"#(?:[0-9A-Fa-f]{8}|[0-9A-Fa-f]{6})(?=\s*[;,)\]])")
_RANGE = lazy_pattern(r"(\d+)\.\.\.?=?(\d+)")
"""`1..24` of other languages."""
_PRODUCT = lazy_pattern(r"(\d+(?:\.\d+)?)([^\W\d_]\w*)")
"""Implicit multiplication: `2x`."""

_MEANT = {"->": "=>", "&": "&&", "|": "||", "×": "*", "÷": "/", "≠": "!=", "≤": "<=", "≥": ">=", "–": "-", "−": "-"}


def tokenize(text: str, limits: SourceLimits) -> Tokens:
    """All tokens of `text`; never raises. A text longer than `limits.source_chars` gives only END and a diagnostic."""
    tokens = Tokens([], [], [], [], [], set(), [])
    if len(text) > limits.source_chars:
        size = f"{len(text):,} characters"
        message = f"the script is too large: {size}, at most {limits.source_chars:,} are allowed"
        tokens.diagnostics.append(Diagnostic("WIT150", message, (0, 0), help="pass large data as a job parameter"))
        tokens.gaps.add(0)
    else:
        resume: int | None = 0
        while resume is not None:
            resume = _scan(text, resume, tokens, limits)
    for _ in range(LOOKAHEAD):
        _append(tokens, END, "", len(text))
    return tokens


def _scan(text: str, position: int, tokens: Tokens, limits: SourceLimits) -> int | None:
    """Add tokens from `position` to the first error. Returns the offset after it, or None at the end."""
    add_kind, add_text = tokens.kinds.append, tokens.texts.append
    add_start, add_end = tokens.starts.append, tokens.ends.append
    kind_of = _KINDS.get
    for match in _TOKEN.finditer(text, position):
        group = match.lastindex
        if group is None:
            return None
        start, end = match.span(group)
        if group == _WORD:
            word = match[_WORD]
            add_kind(kind_of(word, NAME))
        elif group == _COMMENT:
            if text.startswith("~=", start) and text.startswith("=", end):  # `a ~= 0 && b ~= 0`
                return _report_bad_token(text, start, tokens, limits)
            tokens.comments.append((start, end))
            continue
        elif group == _FAULT:
            return _report_bad_token(text, start, tokens, limits)
        else:
            word = match[group]
            add_kind(NUMBER if group == _NUMBER else STRING)
        add_text(word)
        add_start(start)
        add_end(end)
    return None


def _append(tokens: Tokens, kind: str, text: str, start: int) -> None:
    tokens.kinds.append(kind)
    tokens.texts.append(text)
    tokens.starts.append(start)
    tokens.ends.append(start + len(text))


def _report_bad_token(text: str, start: int, tokens: Tokens, limits: SourceLimits) -> int | None:
    """Report the error at `start` and add the intended token, if any. Returns where to continue."""
    match = _UNREADABLE.match(text, start)
    assert match is not None, "the last alternative takes any character"
    kind, found, end = match.lastgroup, match[0], match.end()
    span = (start, end)
    match kind:
        case "comment" if colour := _COLOUR.match(text, start):
            end = colour.end()
            error = Diagnostic("WIT113", "a colour is a string", (start, end), help=f'write `"{colour[0]}"`')
            _append(tokens, STRING, f'"{colour[0]}"', start)
            tokens.ends[-1] = end
        case "comment":
            if found.startswith("/*") and not (len(found) > 3 and found.endswith("*/")):
                tokens.gaps.add(len(tokens.kinds))  # never closed: the rest of the file is gone
            error = Diagnostic(
                "WIT116", f"`{found[: 1 if found[0] == '#' else 2]}` does not begin a comment here", (start, start + 1)
            )
            error = msgspec.structs.replace(error, help="comments are written between tildes: `~ ... ~`")
        case "open" if found.startswith("~="):
            end = start + 2
            error = Diagnostic(
                "WIT136", "`~=` does not compare: `~` begins a comment", (start, end), "did you mean `!=`?"
            )
            _append(tokens, "!=", "~=", start)
        case "open":
            error = Diagnostic(
                "WIT115",
                "this comment is never closed",
                (start, start + 1),
                "it begins here",
                "comments are written between tildes: `~ ... ~`",
            )
            tokens.gaps.add(len(tokens.kinds))
        case "quotes":
            error = _quote_error(found, span)
            _append(tokens, STRING, found, start)
        case "string":
            # A trailing `;`, brackets or comment are probably not part of the string.
            inside = found[1:].rstrip()
            if inside.endswith("~") and "~" in inside[:-1]:
                inside = inside[: inside.rindex("~", 0, -1)]
            found = found[0] + inside.rstrip(")];, \t")
            end = start + len(found)
            error = Diagnostic(
                "WIT111",
                "this string is never closed",
                (start, end),
                'expected `"` on this line',
                "a string may not span lines; `\\n` stands for a line break",
            )
            _append(tokens, STRING, found, start)
        case "number":
            error = Diagnostic("WIT114", f"`{found[:40]}` is not a number", span, help=_number_help(found))
            _append(tokens, NUMBER, "0", start)
            tokens.ends[-1] = end
        case "operator":
            joins = found == "&" and (tokens.kinds[-1:] == [STRING] or text[end:].lstrip(" ")[:1] == '"')
            meant = "+" if joins else _MEANT[found]
            tokens.gaps.add(len(tokens.kinds))
            error = Diagnostic("WIT136", f"`{found}` is not an operator here", span, f"did you mean `{meant}`?")
            _append(tokens, meant, found, start)
        case _:
            error = Diagnostic("WIT110", f"unexpected {_describe_characters(found)}", span, help=_other_help(found))
            tokens.gaps.add(len(tokens.kinds))
    tokens.diagnostics.append(error)
    if len(tokens.diagnostics) >= limits.diagnostics:
        tokens.gaps.add(len(tokens.kinds))
        return None
    return end


def _quote_error(found: str, span: Span) -> Diagnostic:
    """The diagnostic for a string in the wrong quotes; `${n}` in it is another language's interpolation."""
    plain, values = _HELD_VALUE.subn(r'" + \1 + "', f'"{found[1:-1]}"')
    plain = plain.removeprefix('"" + ').removesuffix(' + ""')
    message = (
        "strings are not interpolated: join values with `+`"
        if values
        else "strings are written in straight double quotes"
    )
    return Diagnostic("WIT113", message, span, help=f"write `{plain}`" if len(found) < 60 else "")


def _number_help(found: str) -> str:
    """The correct form for a malformed number."""
    compact = found.replace("_", "")
    if "_" in found and compact.isdecimal():
        return f"write `{compact}`"
    if found[:2] in ("0x", "0X", "0b", "0B", "0o", "0O"):
        return "write the number in decimal"
    if bounds := _RANGE.fullmatch(found[:40]):
        return f"there is no `..`: `Int.Range({bounds[1]}, {int(bounds[2]) + 1})` goes up to {bounds[2]}"
    if found[-1] == ".":
        return f"a digit must follow the point: `{found.rstrip('.')[:40]}.0`"
    if (product := _PRODUCT.fullmatch(found[:40])) and product[2] not in "eEfFdDlLmMuU":
        return f"write `{product[1]} * {product[2]}`"
    if found[-1].isalpha() and found[:-1].replace(".", "", 1).isdecimal():
        return f"the declared type determines the kind of a number: `{found[:-1][:40]}`"
    return "numbers are written `23`, `2.5` or `1e-3`; a name may not begin with a digit"


def _describe_characters(found: str) -> str:
    if len(found) > 1:
        return f"characters `{found[:20]}`" if found.isprintable() else "characters that cannot be shown"
    if found.isascii() and found.isprintable():
        return f"character `{found}`"
    return f"character U+{ord(found):04X} ({unicodedata.name(found, 'no name').lower()})"


def _other_help(found: str) -> str:
    if found == "?":
        return "there is no `? :`; write `If(condition) { … } Else { … }`"
    if found == "^":
        return "there is no `^`; write out the multiplication"
    return ""
