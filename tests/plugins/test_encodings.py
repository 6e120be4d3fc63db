"""Text in the encodings of several countries reads right through each activity, and each guess is named."""

import codecs
import subprocess
import sys

import pytest
from activity_runner import ActivityRunner

from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.documents.controller import Documents
from meshwit.plugins.files import Files
from meshwit.plugins.sql.controller import Sql
from meshwit.plugins.tables import Tables
from meshwit.plugins.text import Text

NAMES = {
    "czech": ("cp1250", "Dvořák, Plzeň, Svoboda, Procházka, České Budějovice, Kateřina, Ústí, Veselý, Lukáš, Přerov"),
    "polish": ("cp1250", "Małgorzata, Wrocław, Kamiński, Zając, Białystok, Paweł, Toruń, Woźniak, Rzeszów, Kowalski"),
    "russian": ("cp1251", "Иванов, Самара, Мария, Кузнецов, Тверь, Сергей, Пермь, Елена, Соколов, Уфа"),
    "german": ("cp1252", "Jörg, München, Krüger, Gießen, Lübeck, Schäfer, Bonn, Günther, Görlitz, Wagner"),
    "french": ("cp1252", "Amélie, Béziers, Jérôme, Angoulême, Françoise, Lyon, Gaëlle, Mâcon, Thérèse, Dubois"),
    "spanish": ("cp1252", "Núñez, Cádiz, María, Martínez, A Coruña, Jaén, Andrés, Sevilla, Begoña, Gómez"),
    "nordic": ("cp1252", "Jørgen, Göteborg, Håkon, Næstved, Umeå, Hämeenlinna, Sjöberg, Ålesund, Bergen, Mäkinen"),
    "symbols": ("cp1252", "Tea £3, Room 21°C, Fee 5 €, Cake £4, Oven 180°, Tip €2"),
    "turkish": ("cp1254", "Ayşe, Yıldırım, Şanlıurfa, Gökhan, Tekirdağ, Aslı, Kırşehir, Erdoğan, İsmail, Çorum"),
    "few turkish letters": ("cp1254", "Ayşe, Yılmaz, Çağlar, Şahin, Öztürk, Muğla, Ankara, Doğan, Gül"),
    "icelandic": ("cp1252", "Þórður, Guðný, Akureyri, Ísafjörður, Sigríður, Ýr, Selfoss, Egilsstaðir"),
    "japanese": ("shift_jis", "高橋, 横浜, 伊藤, 名古屋, 渡辺, 札幌, 中村, ひろし, 福岡, 小林"),
    "utf-16-le": ("utf-16-le", "Dvořák, Иванов, Ayşe, 高橋"),
    "utf-16-be": ("utf-16-be", "Smith, Jones"),
}
WESTERN = [language for language, (encoding, _) in NAMES.items() if encoding == "cp1252"]
LAYOUTS = {
    "narrow": ("Name;Count\n", "{name};{number}\n"),
    "numeric": ("id,day,Name,amount,state\r\n", '{number},2025-03-14,"{name}",{number}17.25,open\r\n'),
    "tabs": ("Name\tNote\n", "{name}\tdelivered to the front desk\n"),
}


@pytest.fixture
def runner(tmp_path):
    return ActivityRunner(tmp_path, Tables(), Files(), Text(), Sql(), Documents())


def make_table(language, count=20, layout="narrow"):
    known = NAMES[language][1].split(", ")
    names = [known[at % len(known)] for at in range(count)]
    header, row = LAYOUTS[layout]
    return names, header + "".join(row.format(name=name, number=at + 1) for at, name in enumerate(names))


def read_names(runner, data):
    """The column of names, and the encodings that warnings name."""
    (runner.root / "t.csv").write_bytes(data)
    with collect_warnings() as warnings:
        rows = runner("Table.Read", "t.csv")
    guesses = [each.message.split("read as ")[1].split(",")[0] for each in warnings if each.code == "encoding-assumed"]
    return [row["Name"] for row in rows], [codecs.lookup(guess).name for guess in guesses]


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("language", NAMES)
def test_twenty_rows_read_right_and_the_guess_is_named(runner, language, layout):
    names, text = make_table(language, layout=layout)
    encoding = NAMES[language][0]
    assert read_names(runner, text.encode(encoding)) == (names, [encoding])


@pytest.mark.parametrize("count", [1, 2, 5, 3000])
@pytest.mark.parametrize("language", WESTERN)
def test_short_and_long_western_tables(runner, language, count):
    names, text = make_table(language, count)
    assert read_names(runner, text.encode("cp1252")) == (names, ["cp1252"])


@pytest.mark.parametrize(
    "names", [["Bodø"], ["Nîmes"], ["Málaga", "Ibáñez"], ["Évora", "Simões"], ["Niccolò", "Città"]]
)
def test_few_letters_that_fit_other_languages_stay_western(runner, names):
    text = "id,Name,status\n" + "".join(f"1,{name},open\n" for name in names)
    assert read_names(runner, text.encode("cp1252")) == (names, ["cp1252"])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
def test_unicode_needs_no_guess(runner, encoding):
    names, text = make_table("utf-16-le")
    assert read_names(runner, text.encode(encoding)) == (names, [])


@pytest.mark.parametrize("line_end", ["\n", "\r"])
@pytest.mark.parametrize("language", ["czech", "german", "japanese"])
def test_letters_after_a_megabyte_of_ascii(runner, language, line_end):
    text = ("Smith;1\n" * 130_000 + make_table(language)[1]).replace("\n", line_end)
    assert runner("Text.Decode", runner.blobs.put(text.encode(NAMES[language][0])), "auto") == text


def test_all_readers_agree(runner):
    names, text = make_table("czech")
    (runner.root / "t.txt").write_bytes(text.encode("cp1250"))
    assert runner("Files.ReadText", "t.txt", "auto") == text
    assert runner("Document.Text", "t.txt").strip() == text.strip()
    assert [row["Name"] for row in runner("Table.Query", "SELECT Name FROM 't.txt'")] == names


def test_a_stated_encoding_is_not_questioned(runner):
    with collect_warnings() as warnings:
        assert runner("Text.Decode", runner.blobs.put("Plzeň".encode("cp1250")), "windows-1252") == "Plzeò"
    assert not warnings


@pytest.mark.processes
def test_utf_8_does_not_load_the_detector():
    code = (
        "import sys; from meshwit.files.text_encodings import decode_text;"
        "decode_text('Plze\\u0148'.encode(), 'auto', 'a'); assert 'chardet' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", code], check=True)
