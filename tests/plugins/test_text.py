"""Text: words and counts, patterns, joining, splitting and formatting."""

import re
from pathlib import Path
from typing import Any

import pytest
from activity_runner import ActivityRunner
from hypothesis import given, settings
from hypothesis import strategies as st

import meshwit
from meshwit.lang.types import STRING_CHARS_MAX
from meshwit.plugins.discovery import installed
from meshwit.plugins.files import Files
from meshwit.plugins.text import Text
from meshwit.plugins.text.words import words

properties = settings(derandomize=True, max_examples=50, deadline=None)
text = Text()


@pytest.fixture
def runner(tmp_path: Path) -> ActivityRunner:
    return ActivityRunner(tmp_path, Text())


# --- words -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("given_text", "words"),
    [
        ("", []),
        ("  \n ", []),
        ("To be, or not to be.", ["to", "be", "or", "not", "to", "be"]),
        ("don't l’été rock 'n' roll", ["don't", "l'été", "rock", "n", "roll"]),
        ("snake_case _it_ 3.14", ["snake", "case", "it", "3", "14"]),
        ("Straße STRASSE", ["straße", "strasse"]),
        ("e\u0301te\u0301 été", ["été", "été"]),
        ("हिन्दी भाषा", ["हिन्दी", "भाषा"]),
        ("Ünï Привет 東京", ["ünï", "привет", "東京"]),
    ],
)
def test_words(runner: ActivityRunner, given_text: str, words: list[str]) -> None:
    assert runner("Text.WordCount", given_text) == len(words)
    counts = dict(runner("Text.WordFrequencies", given_text))
    assert counts == {word: words.count(word) for word in words}


def test_frequencies_are_ordered_by_count_and_then_by_word(runner: ActivityRunner) -> None:
    counts = runner("Text.WordFrequencies", "b a c b C a d")
    assert counts == [("a", 2), ("b", 2), ("c", 2), ("d", 1)]
    assert runner("Text.WordFrequencies", "b a c b C a d", top=2) == [("a", 2), ("b", 2)]
    assert runner("Text.WordFrequencies", "a", top=0) == []
    assert runner("Text.WordFrequencies", "Straße STRAẞE ΣΟΦΌΣ ﬁn FIN") == [("fin", 2), ("straße", 2), ("σοφός", 1)]
    with pytest.raises(ValueError, match="top is -1"):
        runner("Text.WordFrequencies", "a", -1)


@given(st.lists(st.text(alphabet="ab \n'É\u0301_9", max_size=30), max_size=6))
@properties
def test_merged_frequencies_equal_total(parts: list[str]) -> None:
    merged = text.MergeFrequencies([text.WordFrequencies(part) for part in parts])
    assert merged == text.WordFrequencies(" \n".join(parts))
    assert sum(count for _, count in merged) == sum(text.WordCount(part) for part in parts)


def test_merge_ignores_skipped_items_and_refuses_invalid(runner: ActivityRunner) -> None:
    assert runner("Text.MergeFrequencies", [[("a", 1)], None, [("b", 2), ("a", 2)]]) == [("a", 3), ("b", 2)]
    assert runner("Text.MergeFrequencies", [[("a", 1)], [("b", 2)]], top=1) == [("b", 2)]
    for wrong in ([["a"]], [["a", 1]], [[("a", "1")]], [[("a", True)]], ["text"], [7]):
        with pytest.raises(ValueError, match="item 0"):
            runner("Text.MergeFrequencies", wrong)


# --- patterns ----------------------------------------------------------------------------------------------------


def test_search_gives_numbered_lines(runner: ActivityRunner) -> None:
    lines = "first\r\nSecond\nthird second\r"
    assert runner("Text.Search", lines, "second") == [(3, "third second")]
    assert runner("Text.Search", lines, "^second$", ignoreCase=True) == [(2, "Second")]
    assert runner("Text.Search", lines, "fourth") == []


def test_matches_and_replacements(runner: ActivityRunner) -> None:
    assert runner("Text.Matches", "a1 b22 c", r"([a-z])\d+") == ["a1", "b22"]
    assert runner("Text.ReplacePattern", "2025-07-18", r"(\d+)-(\d+)-(\d+)", r"\3.\2.\1") == "18.07.2025"
    assert runner("Text.ReplacePattern", "Aa", "a", "b", ignoreCase=True) == "bb"
    assert runner("Text.ReplacePattern", "abc", "", "-") == "-a-b-c-"
    assert runner("Text.Replace", "a.b.c", ".", "->") == "a->b->c"
    assert runner("Text.ReplacePattern", "ab", "(?P<x>a)|(b)", r"[\g<x>\2\\\t]") == "[a\\\t][b\\\t]"
    for wrong in (r"x\2", r"x\g<y>", r"x\q", "x\\"):
        with pytest.raises(ValueError, match=r"at character 2 of the replacement .* no such group"):
            runner("Text.ReplacePattern", "a", "(a)", wrong)
    with pytest.raises(ValueError, match="replaced is empty"):
        runner("Text.Replace", "a", "", "b")


@pytest.mark.parametrize(
    ("pattern", "reason"),
    [
        ("a(b", "at character 2: missing \\), unterminated subpattern"),
        ("ab**", "at character 4: multiple repeat"),
        ("[a", "at character 1: unterminated character set"),
        ("a" * 1001, "1,001 characters; at most 1,000"),
        ("a{99999999999}", "too large"),
    ],
)
def test_invalid_pattern_has_position(runner: ActivityRunner, pattern: str, reason: str) -> None:
    for name in ("Text.Search", "Text.Matches"):
        with pytest.raises(ValueError, match=reason):
            runner(name, "text", pattern)


@pytest.mark.parametrize(
    ("text", "pattern", "is_reported"),
    [
        ("a1\r\nb2\r\n", r"(?m)\d$", True),
        ("a1\nb2\n", r"(?m)\d$", False),
        ("a1\r\nb2\r\n", r"(?m)\d\r?$", False),
        ("a$1\r\nb2\r\n", r"(?m)^a\$", False),
        ("a$1\r\nb2\r\n", r"(?m)^a[$]", False),
    ],
)
def test_missed_line_ends_warn(runner, capsys, text, pattern, is_reported):
    runner("Text.Matches", text, pattern)
    runner("Text.ReplacePattern", text, pattern, "")
    assert capsys.readouterr().out.count(r"write \r?$ for $") == 2 * is_reported


def test_ambiguous_pattern_emits_no_python_warning(runner: ActivityRunner) -> None:
    assert runner("Text.Matches", "[a]", "[[a]") == ["[", "a"]


def test_pattern_activities_are_time_limited_tasks(runner: ActivityRunner) -> None:
    for name in ("Text.Search", "Text.Matches", "Text.ReplacePattern"):
        activity = runner.offer.activities[name]
        assert activity.timeout_s == 60
        assert not activity.inline
    assert not runner.offer.activities["Text.WordFrequencies"].inline


# --- joining, splitting, formatting ------------------------------------------------------------------------------


def test_joining_takes_values_of_any_type(runner: ActivityRunner) -> None:
    assert runner("Text.Join", ", ", ["a", "b", "c"]) == "a, b, c"
    assert runner("Text.Join", "-", ["x"]) == "x"
    assert runner("Text.Join", "-", []) == ""
    assert runner("Text.Join", " ", [1, 2.0, True]) == "1 2.0 true"


@given(st.lists(st.text(alphabet="ab", max_size=4), min_size=1, max_size=6))
@properties
def test_splitting_undoes_joining(parts: list[str]) -> None:
    assert text.Split(text.Join(", ", list(parts)), ", ") == parts


def test_splitting(runner: ActivityRunner) -> None:
    assert runner("Text.Split", "a,,b", ",") == ["a", "", "b"]
    assert runner("Text.Split", "", ",") == [""]
    with pytest.raises(ValueError, match="separator is empty"):
        runner("Text.Split", "a", "")


@pytest.mark.parametrize(
    ("given_text", "lines"),
    [
        ("", []),
        ("a", ["a"]),
        ("a\n", ["a"]),
        ("a\r\nb\rc\n\n", ["a", "b", "c", ""]),
        ("a\x0bb\u2028c", ["a\x0bb\u2028c"]),
    ],
)
def test_lines(runner: ActivityRunner, given_text: str, lines: list[str]) -> None:
    assert runner("Text.Lines", given_text) == lines


@pytest.mark.parametrize(
    ("template", "values", "expected"),
    [
        ("{0} of {1}", (1, "two"), "1 of two"),
        ("{1}{0}{1}", ("a", "b"), "bab"),
        ("frame_{0:04}.png", (7,), "frame_0007.png"),
        ("{0:04}", (-7,), "-007"),
        ("[{0:5}]", ("ab",), "[   ab]"),
        ("{0:.2}", (3.14159,), "3.14"),
        ("{0:06.1}", (2.25,), "0002.2"),
        ("{{{0}}}", (True,), "{true}"),
        ("no place", (), "no place"),
        ("{0}", ([1, "a"],), '[1, "a"]'),
        ("{0}", ("{0}",), "{0}"),
    ],
)
def test_format(template: str, values: tuple[Any, ...], expected: str) -> None:
    assert text.Format(template, *values) == expected


@pytest.mark.parametrize(
    ("template", "reason"),
    [
        ("a {1}", r"\{1\} at character 3 of .* only 1 values were given"),
        ("{0.__class__}", "is not a valid placeholder"),
        ("{0[0]}", "is not a valid placeholder"),
        ("{0!r}", "is not a valid placeholder"),
        ("{}", "is not a valid placeholder"),
        ("{name}", "is not a valid placeholder"),
        ("{0:9999}", "is not a valid placeholder"),
        ("{0:>{1}}", "is not a valid placeholder"),
        ("a } b", "at character 3"),
        ("a { b", "at character 3"),
        ("{0:.2}", 'rounds numbers, the string "x" is not a number'),
    ],
)
def test_wrong_templates(template: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        text.Format(template, "x")


@given(st.text(alphabet="{}01:.!a", max_size=12))
@properties
def test_template_formats_or_gives_clear_error(template: str) -> None:
    try:
        result = text.Format(template, "x", 1)
    except ValueError as reason:
        result = str(reason)
        if not re.search(r"at character \d+", result):
            raise
    assert isinstance(result, str)


@pytest.mark.slow
def test_strings_are_bounded(runner: ActivityRunner) -> None:
    half = "a" * (STRING_CHARS_MAX // 2 + 1)
    for work in (
        lambda: text.Join("", [half, half]),
        lambda: text.Join(half, ["", "", ""]),
        lambda: text.Replace(half, "a", "bb"),
        lambda: text.ReplacePattern("a" * 2000, "a", "b" * 200_000),
        lambda: text.ReplacePattern("a" * 2000, "(a)", r"\1" + "b" * 200_000),
        lambda: text.Format("{0}{0}", half),
        lambda: installed().offer.types["String"].literal(half + half),  # a parameter
        lambda: installed().offer.types["StringCollection"].adopt([half + half], None),  # a result
    ):
        with pytest.raises(ValueError, match=f"at most {STRING_CHARS_MAX:,} are allowed"):
            work()


# --- one text ----------------------------------------------------------------------------------------------------


def test_simple_string_activities(runner: ActivityRunner) -> None:
    assert runner("Text.Length", "été") == 3
    assert runner("Text.Upper", "straße") == "STRASSE"
    assert runner("Text.Lower", "ÉTÉ") == "été"
    assert runner("Text.Trim", " \ta b\n") == "a b"
    assert runner("Text.Contains", "abc", "bc") is True
    assert runner("Text.Contains", "abc", "B") is False
    assert runner("Text.StartsWith", "abc", "ab") is True
    assert runner("Text.EndsWith", "abc", "ab") is False


def test_a_blob_is_decoded_where_it_is_used(runner: ActivityRunner) -> None:
    blob = runner.blobs.put("\ufeffÉtat".encode(), "text/plain")
    assert runner("Text.Decode", blob) == "État"
    assert runner("Text.Decode", runner.blobs.put("État".encode("latin-1")), "latin-1") == "État"
    with pytest.raises(ValueError, match="is not utf-8 text"):
        runner("Text.Decode", runner.blobs.put(b"\xff\xfe\xfa"))
    for encoding in ("klingon", "hex"):
        with pytest.raises(ValueError, match="is not a text encoding"):
            runner("Text.Decode", blob, encoding)
    assert not runner.offer.activities["Text.Decode"].local


def test_every_activity_is_documented(runner: ActivityRunner) -> None:
    for name, activity in runner.offer.activities.items():
        if name.startswith("Text."):
            assert activity.doc.split("\n")[0].endswith((".", ":"))


# --- encodings ---------------------------------------------------------------------------------------------------

CAFE = "café – 5 €\nsecond line\n"


@pytest.mark.parametrize("encoding", ["utf-8", "windows-1252", "utf-8, windows-1252", "utf-16", "utf-16-be"])
@pytest.mark.parametrize("written", ["utf-8-sig", "utf-16", "utf-32"])
def test_a_byte_order_mark_decides(runner: ActivityRunner, written: str, encoding: str) -> None:
    assert runner("Text.Decode", runner.blobs.put(CAFE.encode(written)), encoding) == CAFE


def test_latin_1_gives_every_byte_as_it_is(runner: ActivityRunner) -> None:
    data = bytes([0xFF, 0xFE, *range(256)])
    assert runner("Text.Decode", runner.blobs.put(data), "latin-1").encode("latin-1") == data


def test_first_matching_encoding_wins(runner: ActivityRunner) -> None:
    for written in ("utf-8", "windows-1252"):
        assert runner("Text.Decode", runner.blobs.put(CAFE.encode(written)), "utf-8, windows-1252") == CAFE
    with pytest.raises(ValueError, match="is not utf-8 or ascii text: byte 0xe9 in line 1, at position 3"):
        runner("Text.Decode", runner.blobs.put(CAFE.encode("windows-1252")), "utf-8, ascii")


def test_decode_failure_suggests_encoding(runner: ActivityRunner) -> None:
    of_dos = runner.blobs.put("Müller".encode("cp850"))
    with pytest.raises(ValueError, match='specify its encoding, such as "cp850"'):
        runner("Text.Decode", of_dos, "utf-8, windows-1252")
    assert runner("Text.Decode", of_dos, "cp850") == "Müller"


def test_encoding_error_has_line_and_hint(runner: ActivityRunner) -> None:
    data = ("first\n" + CAFE).encode("windows-1252")
    with pytest.raises(ValueError, match=r'is not utf-8 text: byte 0xe9 in line 2, .* "auto"'):
        runner("Text.Decode", runner.blobs.put(data))


@pytest.mark.parametrize("written", ["utf-16-le", "utf-16-be"])
def test_utf_16_without_bom_is_not_utf_8(runner: ActivityRunner, written: str) -> None:
    blob = runner.blobs.put("Hello world\n".encode(written))
    with pytest.raises(ValueError, match=f'UTF-16 without a byte order mark: use the encoding "{written}"'):
        runner("Text.Decode", blob)
    assert runner("Text.Decode", blob, written) == "Hello world\n"
    assert runner("Text.Decode", runner.blobs.put(b"some\0names\0")) == "some\0names\0"


# --- sizes -------------------------------------------------------------------------------------------------------


def test_a_text_of_17_million_characters_is_read(tmp_path: Path) -> None:
    runner = ActivityRunner(tmp_path, Files(), Text())
    long = "a" * 17_000_000 + "é"
    (runner.root / "long.txt").write_text(long, encoding="utf-8")
    read = [runner("Files.ReadText", "long.txt"), runner("Text.Decode", runner("Files.Read", "long.txt"))]
    assert [(len(each), each[-2:]) for each in read] == [(len(long), "aé")] * 2


@pytest.mark.slow
def test_oversized_file_is_refused_by_name(tmp_path: Path) -> None:
    """Bytes count: in UTF-32 these are 64 million characters, which a String would hold."""
    runner = ActivityRunner(tmp_path, Files(), Text())
    with (runner.root / "huge.txt").open("wb") as file:
        file.truncate(256_000_004)
    with pytest.raises(ValueError, match=r"huge\.txt has 256\.0 MB, more than a String holds: use Files\.Read"):
        runner("Files.ReadText", "huge.txt", "utf-32")
    with pytest.raises(ValueError, match=r"huge\.txt has 256\.0 MB: a string may have 256\.0 MB"):
        runner("Text.Decode", runner("Files.Read", "huge.txt"), "utf-32")


def test_chunking_does_not_split_words():
    text = "Don\u2019t wait 12ms\n" * 20_000 + "हिन्दी cafe\u0301 " * 20_000
    assert list(words(text)) == ["don't", "wait", "12ms"] * 20_000 + ["हिन्दी", "café"] * 20_000


@pytest.mark.parametrize(
    ("call", "codes"),
    [
        ('Text.Format("{name}", 1)', ["WIT904"]),
        ('Text.Format("{0} of {1}", 1)', ["WIT904"]),
        ('Text.Matches("a", "(")', ["WIT904"]),
        ('Text.Format("{{{0:.2}}} {1}", 1 + 2.5, "a")', []),
    ],
)
def test_invalid_template_or_pattern_fails_at_check(call, codes):
    assert [
        warning.code for warning in meshwit.compile(f"Job:Main() {{ Object:x = {call}; Trace(String(x)); }}").warnings
    ] == codes
