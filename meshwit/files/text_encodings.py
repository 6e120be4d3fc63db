"""Turn bytes into text: by their byte-order mark, by the stated encodings, or by the guess of `chardet`.

Each guess is named in a warning. If no encoding fits, the error names the line and a fix.
"""

import codecs
import contextlib
import itertools
import json
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module, lazy_pattern
from meshwit.model.activity_warnings import warn

if TYPE_CHECKING:
    import chardet
else:
    chardet = lazy_module("chardet")

AUTO: Final = "auto"
"""In place of an encoding: UTF-8 if the bytes are valid, and otherwise the detected one."""

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins like the mark of UTF-16
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_HEAD_BYTES: Final = 4096
_WESTERN: Final = "windows-1252"
_TURKISH: Final = "windows-1254"
_ICELANDIC_LETTERS: Final = frozenset("ÐÝÞðýþ".encode("latin-1"))
_LEAD_MIN: Final = 0.05
"""A guess needs this much more confidence than windows-1252. A lower value garbles Western tables of a few rows, and a
higher one garbles Czech tables of twenty."""
_SAMPLED_PIECES: Final = 256
# Multi-byte encodings continue a character with bytes from `@` upwards, so these patterns split none.
_PIECE: Final = lazy_pattern(rb"(?s).{1,256}[@-\xff]{0,4096}")
_WORD: Final = lazy_pattern(rb"[@-\xff]+")
_UNKNOWN: Final = lazy_pattern("[\udc80-\udcff]")
"""Invalid UTF-8 bytes, as decoded by `surrogateescape`."""
_ADVICE: Final = 'specify its encoding, such as "cp850" for DOS or "mac-roman" for classic Mac OS'


def decode_text(data: bytes, encoding: str, what: str) -> str:
    """Decode bytes, dropping any byte-order mark.

    Args:
        data: the bytes.
        encoding: such as `utf-8` or `auto`; for a list like `utf-8, windows-1252`, the first that fits. A byte-order
            mark overrides it, except for `latin-1`, which maps each byte as is.
        what: the file name, for errors and warnings.

    Raises:
        ValueError: the encoding is unknown or does not fit the bytes.
    """
    names = [one.strip() for one in encoding.split(",")]
    kinds = [_codec_name(one) for one in names]
    mark, marked = find_mark(data)
    if marked and kinds != ["iso8859-1"]:
        data = data[len(mark) :]
        try:
            return data.decode(marked)
        except UnicodeDecodeError as reason:
            place = _describe_place(data, reason, marked)
            problem = f"its byte order mark says {marked}, which has no {place}"
            raise ValueError(f"{what} is not {'valid' if AUTO in kinds else encoding} text: {problem}") from None
    if kinds[0] == "utf-8" and (wide := _guess_wide(data)):
        raise ValueError(
            f'{what} is not {names[0]} text but {wide[:6].upper()} without a byte order mark: use the encoding "{wide}"'
        )
    for kind in kinds:
        try:
            return _decode_by_guess(data, what) if kind == AUTO else data.decode(kind)
        except UnicodeDecodeError as reason:
            place = _describe_place(data, reason, "utf-8" if kind == AUTO else kind)
            if kind == "utf-8" and kinds[1:2] not in ([], [AUTO]) and (mixed := _decode_mixed(data, kinds[1], what)):
                return mixed
        except UnicodeError as reason:  # UTF-16 and others without the mark that they need
            raise ValueError(f"{what} is not {encoding} text: {reason}") from None
    if AUTO in kinds:
        raise ValueError(f"the encoding of {what} cannot be detected: {place}; {_ADVICE}")
    advice = f'name its encoding, or use "{AUTO}" to detect it' if kinds == ["utf-8"] else _ADVICE
    raise ValueError(f"{what} is not {' or '.join(names)} text: {place}; {advice}")


def decode_unicode(data: bytes, what: str) -> str:
    """Decode source code or JSON, where a wrong guess would change a program. Raises ValueError.

    Such a text begins with ASCII, so UTF-16 shows without a byte-order mark too.
    """
    return decode_text(data, json.detect_encoding(data), what)


def decode_head(head: bytes, encoding: str) -> str:
    """Decode the start of a file well enough to recognize its format. Raises ValueError for an unknown encoding."""
    mark, kind = find_mark(head)
    kind = kind or _codec_name(encoding.split(",")[0].strip())
    if kind == AUTO:
        kind = _guess_wide(head) or "utf-8"  # the other encodings agree with it on ASCII
    return head[len(mark) :].decode(kind, "replace")


def find_mark(data: bytes) -> tuple[bytes, str]:
    """The byte-order mark and its encoding; both are empty without one."""
    return next(((mark, kind) for mark, kind in _MARKS if data.startswith(mark)), (b"", ""))


def _decode_by_guess(data: bytes, what: str) -> str:
    """Decode UTF-8, or else the likeliest encoding with a warning. Raises UnicodeDecodeError."""
    if wide := _guess_wide(data):
        first = second = wide
    else:
        with contextlib.suppress(UnicodeDecodeError):
            return data.decode()
        if mixed := _decode_mixed(data, _WESTERN, what):
            return mixed
        first, second = _rank_encodings(_sample_words(data))
    try:
        text, used = data.decode(first), first
    except UnicodeDecodeError:  # the detector has seen only a sample
        text, used = data.decode(second), second
    guess = f"the text is not UTF-8, and is read as {used}, which is a guess"
    warn("encoding-assumed", f"{guess}; to settle it, pass an encoding or save the file as UTF-8", what)
    return text


def _rank_encodings(sample: bytes) -> tuple[str, str]:
    """The likeliest encoding of a text that is not Unicode, and the one to use if that cannot decode it."""
    confidences = _detect(sample)
    guess, western = next(iter(confidences)) or _WESTERN, confidences.get(_WESTERN, 0.0)
    if confidences.get(guess, 0.0) - western >= _LEAD_MIN:
        return guess, _WESTERN
    # These two differ only where one has Icelandic letters. The detector gives a tie to that far rarer language.
    if guess == _WESTERN and confidences.get(_TURKISH) == western and not _ICELANDIC_LETTERS.isdisjoint(sample):
        return _TURKISH, _WESTERN
    return _WESTERN, guess


def _guess_wide(data: bytes) -> str:
    """The kind of UTF-16 or UTF-32 of a text without a mark, or nothing. Its NULs would pass as valid UTF-8."""
    head = data[:_HEAD_BYTES]
    guess = next(iter(_detect(head))) if b"\0" in head else ""
    return guess if guess.startswith(("utf-16", "utf-32")) else ""


def _detect(sample: bytes) -> dict[str, float]:
    """The confidence in each encoding, the likeliest first. The empty name stands for binary data."""
    era = chardet.EncodingEra.MODERN_WEB
    confidences: dict[str, float] = {}
    for found in chardet.detect_all(sample, ignore_threshold=True, prefer_superset=True, encoding_era=era):
        confidences.setdefault((found["encoding"] or "").lower(), found["confidence"])
    return confidences


def _sample_words(data: bytes) -> bytes:
    """The distinct words at the start and around bytes that are not ASCII.

    The detector reads only the start of its input, and expects prose: a table's numbers and repetitions mislead it.
    """
    pieces = (found[0] for found in _PIECE.finditer(data))
    sampled = [next(pieces), *itertools.islice(itertools.filterfalse(bytes.isascii, pieces), _SAMPLED_PIECES)]
    return b" ".join(dict.fromkeys(_WORD.findall(b"".join(sampled)))) + b"\n"


def _describe_place(data: bytes, error: UnicodeDecodeError, kind: str) -> str:
    line = data.count("\n".encode(kind), 0, error.start) + 1
    return f"byte {data[error.start]:#04x} in line {line}, at position {error.start}"


def _decode_mixed(data: bytes, other: str, what: str) -> str:
    """Decode mostly UTF-8 bytes mixed with another encoding, and add a note; empty if they are not such a mix."""
    known = data.decode("utf-8", "ignore")
    letters = len(known) - len(known.encode("ascii", "ignore"))
    if len(data) - len(known.encode()) > letters:
        return ""
    text = data.decode("utf-8", "surrogateescape")
    try:
        made = _UNKNOWN.sub(lambda found: found[0].encode("utf-8", "surrogateescape").decode(other), text)
    except UnicodeDecodeError:
        return ""
    line = text.count("\n", 0, next(_UNKNOWN.finditer(text)).start()) + 1
    warn(
        "encoding-assumed",
        f"found {other} text in a UTF-8 file; each part was decoded in its own encoding",
        f"{what}, line {line}",
    )
    return made


def _codec_name(encoding: str) -> str:
    """Python's canonical name for a text encoding. Raises ValueError if there is none."""
    if encoding.lower() == AUTO:
        return AUTO
    try:
        " ".encode(encoding)
        return codecs.lookup(encoding).name
    except LookupError, ValueError:
        raise ValueError(
            f'"{encoding}" is not a text encoding: choose from "auto", "utf-8", "windows-1252", "utf-16" and others'
        ) from None
