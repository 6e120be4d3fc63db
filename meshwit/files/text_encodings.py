"""Decode a file by its byte-order mark, or else the stated encodings.

Nothing is guessed: if no stated encoding fits, the error names the line and a fix. Concatenated files may mix two
encodings; bytes invalid in the first are then decoded with the second.
"""

import codecs

from meshwit.lazy import lazy_pattern
from meshwit.model.activity_warnings import warn

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins like the mark of UTF-16
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_EXAMINED_BYTES = 4096
_UNKNOWN = lazy_pattern("[\udc80-\udcff]")
"""Invalid UTF-8 bytes, as decoded by `surrogateescape`."""
_NOT_WESTERN = lazy_pattern(r"[a-z][£¥¯³¹¿][a-z]|[£¥¯][a-z]{2}|[À-ÿ]{4}|[a-z][ŠŒŽŸ]|[A-Z][ŠŒŽŸ][a-z]")
"""Polish, Russian or Greek letters, or those of old Macs, as windows-1252 shows them."""
_WAYS_OUT: dict[tuple[str, ...], str] = {
    ("utf-8",): '; for Windows text use the encoding "windows-1252", for a mix of both "utf-8, windows-1252"',
    ("utf-8", "cp1252"): '; specify its encoding, such as "cp850" for DOS or "mac-roman" for classic Mac OS',
}
"""Advice, by the encodings that were tried."""


def decode_text(data: bytes, encoding: str, what: str) -> str:
    """Decode bytes, dropping any byte-order mark.

    Args:
        data: the bytes.
        encoding: such as `utf-8`; for a list like `utf-8, windows-1252`, the first that fits. A byte-order mark
            overrides it, except for `latin-1`, which maps each byte as is.
        what: the file name, for errors.

    Raises:
        ValueError: the encoding is unknown or does not fit the bytes.
    """
    encodings = [one.strip() for one in encoding.split(",")]
    kinds = [_codec_name(one) for one in encodings]
    mark, marked = next(((mark, marked) for mark, marked in _MARKS if data.startswith(mark)), (b"", ""))
    if marked and kinds != ["iso8859-1"]:
        encodings, kinds, data = [marked], [marked], data[len(mark) :]
    elif kinds[0] == "utf-8" and (found := _unmarked_utf16(data)):
        raise ValueError(
            f'{what} is not {encodings[0]} text but UTF-16 without a byte order mark: use the encoding "{found}"'
        )
    for kind in kinds:
        try:
            text = data.decode(kind)
        except UnicodeDecodeError as reason:
            fault = reason
            if kind == "utf-8" and len(kinds) > 1 and (mixed := _decode_mixed(data, kinds[1], what)):
                return mixed
        except UnicodeError as reason:  # UTF-16 and others without the mark that they need
            raise ValueError(f"{what} is not {encoding} text: {reason}") from None
        else:
            if kind == "cp1252" != kinds[0] and (odd := _NOT_WESTERN.search(text)):
                warn(
                    "encoding-assumed",
                    f'{what} is read as windows-1252, which gives "{odd[0]}": name another encoding if that is wrong',
                )
            return text
    line = data.count("\n".encode(kinds[-1]), 0, fault.start) + 1
    place = f"byte {data[fault.start]:#04x} in line {line}, at position {fault.start}"
    if marked:
        raise ValueError(f"{what} is not {encoding} text: its byte order mark says {marked}, which has no {place}")
    way_out = _WAYS_OUT.get(tuple(kinds), "")
    raise ValueError(f"{what} is not {' or '.join(encodings)} text: {place}{way_out}")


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
    try:
        " ".encode(encoding)
        return codecs.lookup(encoding).name
    except LookupError, ValueError:
        raise ValueError(
            f'"{encoding}" is not a text encoding: choose from "utf-8", "windows-1252", "latin-1", "utf-16" and others'
        ) from None


def _unmarked_utf16(data: bytes) -> str:
    """The kind of UTF-16 of a mostly Latin text without a mark, which is valid UTF-8 with a NUL after each letter."""
    head = data[:_EXAMINED_BYTES]
    first, second = head[::2].count(0), head[1::2].count(0)
    if len(data) % 2 or 2 * max(first, second) <= len(head) // 2:
        return ""
    return "utf-16-le" if not first else "utf-16-be" if not second else ""
