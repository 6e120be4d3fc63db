"""Recognise a document by its content and extract its text. Links and scripts are never followed or run."""

import codecs
import re
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from meshwit.blob import size_text
from meshwit.files.text_encodings import AUTO, decode_text
from meshwit.lang.types import STRING_CHARS_MAX
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import warn
from meshwit.plugins.documents.typography import plain_letters

pdfium, etree, lexbor = lazy_module("pypdfium2"), lazy_module("lxml.etree"), lazy_module("selectolax.lexbor")

MARKUP_BYTES_MAX: Final = 100_000_000
"""A parsed tree takes about ten times as much memory."""
_UNSUPPORTED: Final = {
    rb"\xd0\xcf\x11\xe0": "a password-protected or old (.doc) Office file",
    rb"\{\\rtf": "an RTF document",
    rb"\x89PNG|\xff\xd8\xff|GIF8[79]a|II\*\0|MM\0\*": "an image",
    rb"\x1f\x8b|\x28\xb5\x2f\xfd": "a compressed file",
    rb"(?!\xff\xfe|\xfe\xff).*[\0-\x06]": "a binary file of an unknown format",
}
_HTML_START: Final = (
    rb"(?is)(?:\xef\xbb\xbf)?\s*(?:<\?xml[^>]*>\s*)?(?:<!--.*?-->\s*)?<(?:!doctype html|html|head|body)\b"
)
_HTML_HIDDEN: Final = {"script", "style", "template", "iframe", "noembed", "noframes"}
_HTML_BLOCK: Final = re.compile(
    "address|article|aside|blockquote|br|button|caption|d[dlt]|details|div|fieldset|figcaption|figure|footer|form|h[1-6r]"
    "|header|legend|li|main|nav|[ou]l|option|p|pre|section|summary|table|text|textarea|title|tr"
)
_WORD_PARTS: Final = ("document", "footnotes", "endnotes", "header", "footer")
_WORD_HIDDEN: Final = {"del", "moveFrom", "pPr", "Fallback"}
"""Tracked deletions, tab stops, and the second copy of each text box."""
_WORD_MARKS: Final = {"p": "\n", "br": "\n", "cr": "\n", "tab": "\t", "ptab": "\t", "noBreakHyphen": "-"}
_PDF_CHARACTERS: Final = {0x02: "", 0xFFFE: "", 0x0D: ""}
"""PDFium marks a hyphen at a line end with the first two."""
_PDF_DRAWN_HYPHEN: Final = re.compile(r"\xad(?!\n)")
"""A PDF holds what is drawn, so a soft hyphen within a line comes from a font that maps its hyphen to that one."""


def read_pages(file: Path, what: str, password: str) -> list[str]:
    """The text of each page; one string for a format without pages. Raises ValueError."""
    return list(map(plain_letters, _extract_pages(file, what, password)))


def _extract_pages(file: Path, what: str, password: str) -> list[str]:
    with file.open("rb") as stream:
        head, suffix = stream.read(1024), file.suffix.lower()
    if head.startswith(b"%PDF-") or (suffix == ".pdf" and b"%PDF-" in head):
        return _pdf_pages(file, what, password)
    if head.startswith(b"PK\x03\x04"):
        return [_word_text(file, what)]
    for signature, description in _UNSUPPORTED.items():
        if re.match(signature, head, re.DOTALL):
            raise _unsupported_error(what, description)
    is_html = suffix in (".html", ".htm", ".xhtml") or re.match(_HTML_START, head)
    if suffix in (".pdf", ".docx"):
        if not is_html:
            raise ValueError(f"{what} is not a {suffix} file: it is {'damaged or plain text' if head else 'empty'}")
        warn("extension-mismatch", f"the {suffix} file holds an HTML page", what)
    _check_size(file.stat().st_size, MARKUP_BYTES_MAX if is_html else STRING_CHARS_MAX, what)
    return [_html_text(file.read_bytes(), what) if is_html else decode_text(file.read_bytes(), AUTO, what)]


def _unsupported_error(what: str, description: str) -> ValueError:
    return ValueError(f"{what} is {description}: text is read from PDF, Word (.docx), HTML and plain text files")


def _check_size(size: int, limit: int, what: str) -> None:
    if size > limit:
        raise ValueError(f"{what} is too large: its content exceeds the limit of {size_text(limit)}")


def _pdf_pages(file: Path, what: str, password: str) -> list[str]:
    pages, scanned, size = list[str](), [], 0
    try:
        with closing(pdfium.PdfDocument(file, password=password or None)) as document:
            if not pdfium.raw.FPDF_DocumentHasValidCrossReferenceTable(document):
                warn("input-damaged", "the PDF's table of objects is damaged, so text may be missing", what)
            for page in document:
                with closing(page), closing(page.get_textpage()) as text:
                    pages.append(_PDF_DRAWN_HYPHEN.sub("-", text.get_text_bounded().translate(_PDF_CHARACTERS)).strip())
                    if not pages[-1] and any(page.get_objects([pdfium.raw.FPDF_PAGEOBJ_IMAGE])):
                        scanned.append(len(pages))
                _check_size(size := size + len(pages[-1]) + 2, STRING_CHARS_MAX, what)
    except pdfium.PdfiumError as reason:
        if reason.err_code == pdfium.raw.FPDF_ERR_PASSWORD:
            problem = f"encrypted: {'the password is wrong' if password else 'pass its `password`'}"
        elif reason.err_code == pdfium.raw.FPDF_ERR_SECURITY:
            problem = "encrypted with an unsupported method"
        else:
            problem = "a damaged or incomplete PDF file" + (f": page {len(pages) + 1} is unreadable" if pages else "")
        raise ValueError(f"{what} is {problem}") from None
    if scanned:
        more = f" and {len(scanned) - 1:,} more" if scanned[1:] else ""
        warn("content-skipped", "a page has images but no text; scans need OCR", f"{what}, page {scanned[0]}{more}")
    return pages


def _word_text(file: Path, what: str) -> str:
    """Walks the XML, since python-docx omits tracked insertions, content controls, text boxes and footnotes."""
    parser = etree.XMLParser(resolve_entities=False, no_network=True)
    try:
        with zipfile.ZipFile(file) as archive:
            members = archive.infolist()
            parts = [
                member
                for kind in _WORD_PARTS
                for member in members
                if re.fullmatch(rf"word/{kind}\d*\.xml", member.filename)
            ]
            if not parts:
                raise _unsupported_error(what, "a zip file without a Word document")
            _check_size(sum(each.file_size for each in parts), MARKUP_BYTES_MAX, what)
            texts = []
            for part in parts:
                with archive.open(part) as stream:
                    texts.append("".join(_word_pieces(etree.fromstring(stream.read(part.file_size), parser))).strip())
    except zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, etree.XMLSyntaxError:
        raise ValueError(f"{what} is a damaged or incomplete Word or zip file") from None
    if not any(texts) and any(each.filename.startswith("word/media/") for each in members):
        warn("content-skipped", "the document has images but no text; scans need OCR", what)
    return "\n\n".join(filter(None, dict.fromkeys(texts)))


def _word_pieces(parent: Any) -> Iterator[str]:
    for element in parent.iterchildren("{*}*"):
        tag = element.tag.rpartition("}")[2]
        if tag == "t":
            yield element.text or ""
        elif tag == "tc":
            yield " ".join("".join(_word_pieces(element)).split()) + "\t"
        elif tag == "tr":
            yield "".join(_word_pieces(element)).removesuffix("\t") + "\n"
        elif tag not in _WORD_HIDDEN:
            yield "\n" if tag == "txbxContent" else ""
            yield from _word_pieces(element)
            yield _WORD_MARKS.get(tag, "")


def _html_encodings(data: bytes) -> str:
    declared = re.search(rb"""(?i)<(?:meta[^>]+charset|\?xml[^>]+encoding)\s*=\s*["']?([\w-]+)""", data[:4096])
    try:
        name = codecs.lookup(declared[1].decode()).name if declared else "utf-8"
    except LookupError:
        return AUTO
    if name in ("ascii", "iso8859-1"):
        return "utf-8, windows-1252"  # what pages with these labels really contain
    return AUTO if name.startswith("utf") else name


def _html_text(data: bytes, what: str) -> str:
    tree = lexbor.LexborHTMLParser(decode_text(data, _html_encodings(data), what))
    pieces, pending = [], [tree.root]  # not recursive: unclosed tags nest without limit
    while pending:
        if isinstance(node := pending.pop(), str):
            pieces.append(node)
        elif node.is_text_node:
            pieces.append(re.sub(r"\s+", " ", node.text_content))
        elif node.is_element_node and node.tag not in _HTML_HIDDEN and "hidden" not in node.attrs:
            edge = "\n" if _HTML_BLOCK.fullmatch(node.tag) else ""
            is_verbatim = node.tag == "pre" and node.css_first("br") is None
            children = [node.text()] if is_verbatim else list(node.iter(include_text=True))
            pending += ["\t" if node.tag in ("td", "th") else edge, *reversed(children), edge]
    lines = re.sub(" ?\t ?", "\t", re.sub(" +", " ", "".join(pieces).replace("\xad", ""))).split("\n")
    return "\n".join(filter(None, map(str.strip, lines)))
