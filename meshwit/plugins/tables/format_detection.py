"""Recognise the format of a table file by its content, and unpack compressed files."""

import bz2
import enum
import gzip
import lzma
import re
import tempfile
import zipfile
import zlib
from collections.abc import Generator, Iterator
from compression import zstd
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path, PurePosixPath
from typing import Any, Final, NamedTuple

from meshwit.blob import size_text
from meshwit.files.text_encodings import AUTO, decode_head

UNPACKED_BYTES_MAX: Final = 2_000_000_000
_LAYERS_MAX: Final = 2
_HEAD_BYTES: Final = 4096
_CHUNK_BYTES: Final = 1 << 20
_CONTROL_SHARE_MAX: Final = 0.04
_SUPPORTED: Final = "CSV, TSV, aligned text, JSON, JSON Lines, spreadsheets, Parquet, Arrow and SQLite"


class TableFormat(enum.Enum):
    """A format that holds a table. The value names it in messages."""

    TEXT = "a text file"
    JSON = "a JSON file"
    JSON_LINES = "a JSON Lines file"
    SPREADSHEET = "a spreadsheet"
    PARQUET = "a Parquet file"
    ARROW = "an Arrow file"
    SQLITE = "a SQLite database"


class TableFile(NamedTuple):
    """An uncompressed file and its format."""

    path: Path
    format: TableFormat


_COMPRESSIONS: Final = {
    rb"\x1f\x8b": "gzip",
    rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18": "zstd",
    rb"BZh[1-9]1AY&SY": "bzip2",
    rb"\xfd7zXZ\0": "xz",
    rb"PK\x03\x04|PK\x05\x06": "zip",
}
_COMPRESSED_SUFFIXES: Final = (".gz", ".gzip", ".zst", ".zstd", ".bz2", ".xz")
_TABLES: Final = {
    rb"PAR1[\0-\x08\x15]": TableFormat.PARQUET,
    rb"ARROW1\0\0|\xff{4}...\0": TableFormat.ARROW,
    rb"SQLite format 3\0": TableFormat.SQLITE,
    rb"\xd0\xcf\x11\xe0|PK\x03\x04": TableFormat.SPREADSHEET,
}
_OTHER_BINARIES: Final = {
    rb"%PDF-": "a PDF document",
    rb"\x89PNG|\xff\xd8\xff|GIF8[79]a|II\*\0|MM\0\*": "an image",
    rb"\x93NUMPY": "a NumPy array file",
    rb"\x89HDF": "an HDF5 file",
    rb"\x80[\x04\x05]\x95": "a Python pickle",
    rb"(?:RDX\d\n)?X\n\0\0\0[\x02\x03]": "an R data file",
    rb"<stata_dta>": "a Stata file",
    rb"\$FL[23]@": "an SPSS file",
    rb"Obj\x01": "an Avro file",
    rb".{8}DUCK.\0": "a DuckDB database",
    rb"7z\xbc\xaf": "a 7z archive",
    rb"Rar!\x1a": "a RAR archive",
    rb".{257}ustar(?:\0|  \0)": "a tar archive",
}
_MARKUP: Final = {
    r"(?i)\s*<(?:!doctype html|html|head|body|meta|table)(?:\s[^>]*)?>\s*<": "an HTML page",
    r"\s*<\?xml\s": "an XML file",
    r"\{\\rtf\d": "an RTF document",
}
_MARKUP_SUFFIXES: Final = {
    ".yaml": "a YAML file",
    ".yml": "a YAML file",
    ".toml": "a TOML file",
    ".xml": "an XML file",
    ".html": "an HTML page",
    ".htm": "an HTML page",
}
_JSON_SUFFIXES: Final = {".json": TableFormat.JSON, ".jsonl": TableFormat.JSON_LINES, ".ndjson": TableFormat.JSON_LINES}
_WORKBOOK_PARTS: Final = {"[Content_Types].xml", "xl/workbook.xml", "META-INF/manifest.xml"}
_DOCUMENT_PARTS: Final = {"word/document.xml": "a Word document", "ppt/presentation.xml": "a PowerPoint presentation"}
_WORKBOOK_SUFFIXES: Final = (".xlsx", ".xlsm", ".xlsb", ".xls", ".ods")


def unsupported_error(what: str, description: str) -> ValueError:
    """The error for a file whose format is not read."""
    return ValueError(f"{what} is {description}: tables are read from {_SUPPORTED}")


@contextmanager
def open_table(file: Path, what: str, encoding: str = AUTO, limit: int = UNPACKED_BYTES_MAX) -> Iterator[TableFile]:
    """Detect a file's format. A compressed file is unpacked to a temporary file, which is deleted on exit.

    Args:
        what: the file name, for errors.
        encoding: of the file, if it is text.
        limit: the maximum unpacked size in bytes.

    Raises:
        ValueError: the file is not a table, is damaged, or exceeds the limit.
    """
    with ExitStack() as stack:
        for _ in range(_LAYERS_MAX + 1):
            with file.open("rb") as stream:
                head = stream.read(_HEAD_BYTES)
            compression = _match_signature(_COMPRESSIONS, head)
            if not compression or not (name := _inner_name(file, compression, what)):
                yield TableFile(file, _format_of(file, head, what, encoding))
                return
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="meshwit-", ignore_cleanup_errors=True))
            suffixes = [each for each in PurePosixPath(name).suffixes[-2:] if re.fullmatch(r"\.\w{1,10}", each)]
            chunks, file = _unpack(file, compression, name, what), Path(folder, "table" + "".join(suffixes))
            with closing(chunks), file.open("wb") as out:
                for chunk in chunks:
                    if out.tell() + len(chunk) > limit:
                        raise ValueError(f"{what} unpacks to more than the limit of {size_text(limit)}")
                    out.write(chunk)
        raise ValueError(f"{what} is compressed more than {_LAYERS_MAX} times: unpack it first")


def _match_signature(signatures: dict[Any, Any], head: bytes | str) -> Any:
    return next((each for pattern, each in signatures.items() if re.match(pattern, head, re.DOTALL)), None)


def _format_of(file: Path, head: bytes, what: str, encoding: str) -> TableFormat:
    suffix = file.suffix.lower()
    if table := _match_signature(_TABLES, head):
        return TableFormat(table)
    try:
        text = decode_head(head, encoding)
    except ValueError:  # the reader reports a bad encoding
        text = ""
    if (
        other := _match_signature(_OTHER_BINARIES, head)
        or _match_signature(_MARKUP, text)
        or _MARKUP_SUFFIXES.get(suffix)
    ):
        raise unsupported_error(what, other)
    # Logs and exports contain NULs, terminal escapes and the DOS end-of-file marker.
    is_binary = len(re.findall(r"[\x01-\x08\x0e-\x19]", text)) > max(2, _CONTROL_SHARE_MAX * len(text))
    if suffix in _WORKBOOK_SUFFIXES and (is_binary or "\0" in text or not re.search(r"[,;\t].*[\r\n]", text)):
        return TableFormat.SPREADSHEET  # its reader explains what is wrong
    if is_binary:
        raise unsupported_error(what, "a binary file of an unknown format")
    if re.match(r'\s*\{.*\}\s*\n\s*\{"', text) or (suffix != ".json" and re.match(r'\s*\{"[^"]*": ?.*\}\s*$', text)):
        return TableFormat.JSON_LINES
    return _JSON_SUFFIXES.get(suffix, TableFormat.JSON if re.match(r'\s*\[\s*\{\s*"', text) else TableFormat.TEXT)


def _inner_name(file: Path, compression: str, what: str) -> str | None:
    """The name of the file inside a compressed one; None for a workbook, which is also a zip file."""
    if compression != "zip":
        return file.stem if file.suffix.lower() in _COMPRESSED_SUFFIXES else file.name
    try:
        with zipfile.ZipFile(file) as archive:
            members = {each.filename: each for each in archive.infolist() if not each.is_dir()}
    except zipfile.BadZipFile, NotImplementedError:
        if file.suffix.lower() in _WORKBOOK_SUFFIXES:
            return None
        raise ValueError(f"{what} is a damaged or incomplete zip file") from None
    for part in _DOCUMENT_PARTS.keys() & members:
        raise unsupported_error(what, _DOCUMENT_PARTS[part])
    if _WORKBOOK_PARTS & members.keys():
        return None
    names = [name for name in members if not PurePosixPath(name).name.startswith(".")]  # macOS adds hidden files
    if len(names) != 1:
        listed = f" ({', '.join(names[:5])}{', …' * (len(names) > 5)})" if names else ""
        raise ValueError(f"{what} is a zip file with {len(names):,} files{listed}: it must hold exactly one table")
    if members[names[0]].flag_bits & 1:
        raise ValueError(f"{what} is protected by a password: unpack it first")
    return names[0]


def _unpack(file: Path, compression: str, name: str, what: str) -> Generator[bytes]:
    try:
        with ExitStack() as stack:
            if compression == "zip":
                stream = stack.enter_context(stack.enter_context(zipfile.ZipFile(file)).open(name))
            else:
                stream = stack.enter_context(
                    {"gzip": gzip, "zstd": zstd, "bzip2": bz2, "xz": lzma}[compression].open(file)
                )
            yield from iter(lambda: stream.read(_CHUNK_BYTES), b"")
    except NotImplementedError:
        raise ValueError(f"{what} uses an unsupported compression method: unpack it first") from None
    except EOFError, OSError, zlib.error, lzma.LZMAError, zstd.ZstdError, zipfile.BadZipFile:
        raise ValueError(f"{what} is a damaged or incomplete {compression} file") from None
