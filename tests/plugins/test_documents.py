"""Text extraction from files that other libraries wrote, and the full-text index."""

import re
import sqlite3
import zipfile
from contextlib import closing

import docx
import matplotlib
import pypdf
import pytest
from docx.oxml import parse_xml
from docx.oxml.ns import nsdecls
from matplotlib.backends.backend_pdf import PdfPages
from matplotlib.figure import Figure
from pypdf.generic import DecodedStreamObject, NameObject

from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.documents.controller import Documents
from meshwit.plugins.documents.extraction import MARKUP_BYTES_MAX
from tests.plugins.activity_runner import ActivityRunner

pytestmark = pytest.mark.also_in("lowest")


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Documents())


@pytest.fixture
def pdf(runner):
    text, scan = Figure(), Figure()
    text.text(0.1, 0.5, "Grüße aus Graz\nsecond line")
    scan.figimage([[0, 1], [1, 0]])
    with PdfPages(runner.root / "a.pdf") as pages:
        for figure in (text, Figure(), scan):
            pages.savefig(figure)
    return runner.root / "a.pdf"


def test_pdf_pages_with_a_warning_for_the_scanned_one(runner, pdf):
    with collect_warnings() as warnings:
        assert runner("Document.Pages", "a.pdf") == ["Grüße aus Graz\nsecond line", "", ""]
    assert [(each.code, each.location) for each in warnings] == [("content-skipped", "a.pdf, page 3")]


def test_a_repaired_pdf_warns_and_a_truncated_one_fails(runner, pdf):
    pdf.write_bytes(pdf.read_bytes().replace(b"startxref\n", b"startxref\n9"))
    with collect_warnings() as warnings:
        assert "Graz" in runner("Document.Text", "a.pdf")
    assert warnings[0].code == "input-damaged"
    pdf.write_bytes(pdf.read_bytes()[:500])
    with pytest.raises(ValueError, match=r"a.pdf is a damaged"):
        runner("Document.Text", "a.pdf")


def test_an_encrypted_pdf_needs_its_password(runner, pdf):
    writer = pypdf.PdfWriter(clone_from=pdf)
    writer.encrypt("right", algorithm="AES-128")
    writer.write(pdf)
    assert "Graz" in runner("Document.Text", "a.pdf", "right")
    for password, message in (("", "pass its `password`"), ("other", "password is wrong")):
        with pytest.raises(ValueError, match=message):
            runner("Document.Text", "a.pdf", password)


def test_word_text_in_order_with_tables_and_tracked_changes(runner):
    document = docx.Document()
    paragraph = document.add_paragraph("Rent:\t")
    paragraph.paragraph_format.tab_stops.add_tab_stop(100_000)
    for change, tag, text in (("del", "delText", "500"), ("ins", "t", "600 €")):
        paragraph._p.append(parse_xml(f"<w:{change} {nsdecls('w')}><w:r><w:{tag}>{text}</w:{tag}></w:r></w:{change}>"))
    for cell, text in zip(document.add_table(1, 2).rows[0].cells, "ab", strict=True):
        cell.text = text
    document.add_paragraph("End")
    document.sections[0].footer.add_paragraph("Draft")
    document.save(str(runner.root / "lease"))
    assert runner("Document.Text", "lease") == "Rent:\t600 €\na\tb\nEnd\n\nDraft"


def test_attack_word_file_inclusion_and_zip_bomb(runner, tmp_path):
    def read(xml):
        with zipfile.ZipFile(runner.root / "a.docx", "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
            archive.writestr("word/document.xml", xml)
        return runner("Document.Text", "a.docx")

    (secret := tmp_path / "secret").write_text("hidden")
    assert read(f'<!DOCTYPE d [<!ENTITY e SYSTEM "{secret.as_uri()}">]><d><t>a&e;</t></d>') == "a"
    with pytest.raises(ValueError, match="too large"):
        read(bytes(MARKUP_BYTES_MAX + 1))


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (
            b"<title>T</title><style>p{}</style><p>un<b>seen</b>\n&amp;<!--c--><p hidden>x<p>b<br>c<script>1</script>",
            "T\nunseen &\nb\nc",
        ),
        (b"<table><tr><th>a <td> b<tr><td>1<td>2</table><pre>x\ny</pre>", "a\tb\n1\t2\nx\ny"),
        ('<meta charset="windows-1251">дом'.encode("cp1251"), "дом"),
        ("<p>5 €".encode("cp1252"), "5 €"),
        ("<p>5 €".encode("utf-16"), "5 €"),
        (b"<div>" * 3000 + b"deep", "deep"),
        (b"", ""),
    ],
    ids=range(7),
)
def test_html(runner, data, text):
    (runner.root / "a.html").write_bytes(data)
    assert runner("Document.Text", "a.html") == text


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"\xd0\xcf\x11\xe0", "password-protected or old"),
        (b"PK\x03\x04cut", "damaged"),
        (b"", "empty"),
        (b"\x89PNG", "an image"),
        (b"{\\rtf1", "RTF"),
        (b"ab\0\1", "binary"),
    ],
    ids=range(6),
)
def test_other_content_is_refused_by_name(runner, data, message):
    (runner.root / "a.docx").write_bytes(data)
    with pytest.raises(ValueError, match=f"a.docx is .*{message}"):
        runner("Document.Text", "a.docx")


def test_an_index_is_searched_extended_and_replaced(runner):
    def find(words, **options):
        return [hit["Name"] for hit in runner("Document.Search", "i.db", words, **options)]

    assert runner("Document.Index", "i.db", ["a", "b", "c"], ["a café is not an e-mail", "Cafe cafe", None]) == 2
    assert find("CAFE") == ["b", "a"]
    assert find('e-mail NOT "cafe') == ["a"] and find("") == []
    assert find("caf* NOT mail", syntax=True) == ["b"]
    with pytest.raises(ValueError, match="the search for"):
        find("(", syntax=True)
    assert runner("Document.Index", "i.db", ["b", "c"], ["tea", "milk"], append=True) == 3
    assert (find("cafe"), find("tea")) == (["a"], ["b"])
    assert runner("Document.Index", "i.db", ["d"], ["tea"]) == 1
    assert find("tea") == ["d"]


def test_an_index_never_replaces_another_file(runner):
    with closing(sqlite3.connect(runner.root / "own.db")) as database:
        database.execute("CREATE TABLE names (a)")
    (runner.root / "own.txt").write_text("x")
    for file in list(runner.root.iterdir()):
        before = file.read_bytes()
        with pytest.raises(ValueError, match="cannot be used as a search index"):
            runner("Document.Index", file.name, ["a"], ["b"])
        assert file.read_bytes() == before
    with pytest.raises(PermissionError):
        runner("Document.Index", "../i.db", [], [])


TYPESET = "Kündigungs\xadfrist o\ufb03ce Auf\u200clage \u0133s Bau\u2060amt 5 m²"
WORDS = "Kündigungsfrist office Auflage ijs Bauamt 5 m²"


def find_names(runner, words, **options):
    return [hit["Name"] for hit in runner("Document.Search", "i.db", words, **options)]


@pytest.mark.parametrize("name", ["a.docx", "a.txt", "a.html"])
def test_typeset_words_are_found_in_every_format(runner, name):
    if name == "a.docx":
        document = docx.Document()
        document.add_paragraph(TYPESET)
        document.save(str(runner.root / name))
    else:
        (runner.root / name).write_text(TYPESET, encoding="utf-8")
    text = runner("Document.Text", name)
    assert text == WORDS
    runner("Document.Index", "i.db", [name], [text])
    assert [find_names(runner, word) for word in WORDS.split()] == [[name]] * 7


def test_pdf_loses_ligatures_but_keeps_the_hyphens_that_it_draws(runner):
    figure = Figure()
    figure.text(0.1, 0.5, "o\ufb03ce Smith-Jones 10-12")
    with matplotlib.rc_context({"pdf.fonttype": 42}):
        figure.savefig(runner.root / "a.pdf")
    writer = pypdf.PdfWriter(clone_from=runner.root / "a.pdf")
    for font in writer.pages[0]["/Resources"]["/Font"].values():
        mapping = DecodedStreamObject()
        mapping.set_data(re.sub(rb"(?i)<002d>(?=[^\[\n]*\])", b"<00ad>", font["/ToUnicode"].get_data()))
        font.get_object()[NameObject("/ToUnicode")] = writer._add_object(mapping)
    writer.write(runner.root / "a.pdf")
    assert runner("Document.Text", "a.pdf") == "office Smith-Jones 10-12"


@pytest.mark.parametrize("syntax", [False, True])
def test_indexed_texts_and_queries_may_both_be_typeset(runner, syntax):
    texts = {"typeset": TYPESET, "plain": WORDS, "broken": "Kündigungs\xad\r\nfrist", "other": "ce frist"}
    runner("Document.Index", "i.db", list(texts), list(texts.values()))
    for words in (WORDS, TYPESET):
        assert sorted(find_names(runner, words, syntax=syntax)) == ["plain", "typeset"]
    assert sorted(find_names(runner, "Kündi\xadgungsfrist", syntax=syntax)) == ["broken", "plain", "typeset"]


def test_joiners_that_belong_to_the_spelling_stay(runner):
    text = "\u0645\u06cc\u200c\u0631\u0648\u0645 \U0001f469\u200d\U0001f4bb"
    (runner.root / "a.txt").write_text(text, encoding="utf-8")
    assert runner("Document.Text", "a.txt") == text


def test_an_index_that_holds_ligatures_finds_what_it_did(runner):
    runner("Document.Index", "i.db", ["old"], [""])
    with closing(sqlite3.connect(runner.root / "i.db")) as index, index:
        index.execute("UPDATE texts SET text = ?", [TYPESET])
    runner("Document.Index", "i.db", ["new"], [TYPESET], append=True)
    assert sorted(find_names(runner, "o\ufb03ce - 5")) == ["new", "old"]
