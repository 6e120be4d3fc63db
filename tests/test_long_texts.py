"""Long texts give the same in parts as in one go. Parts are made tiny here, so that cuts fall everywhere."""

import random
import sys
import unicodedata
from functools import partial

import pytest

from meshwit import long_texts


@pytest.fixture(autouse=True, params=[2, 3, 7])
def tiny_parts(request, monkeypatch):
    monkeypatch.setattr(long_texts, "PART_CHARS", request.param)


def texts(letters):
    draw = random.Random(1)
    return ["".join(draw.choices(letters, k=draw.randrange(60))) for _ in range(300)]


@pytest.mark.parametrize("sought", ["a", "aa", "ab", "aba", "aaaa", "abababab", "c"])
def test_searches(sought):
    for text in texts("aab"):
        assert long_texts.find(text, sought) == text.find(sought)
        assert long_texts.occurrences(text, sought) == text.count(sought)
        assert long_texts.split_in_parts(text, sought) == text.split(sought)
        assert long_texts.substituted(text, sought, "%sa") == text.replace(sought, "%sa")


@pytest.mark.parametrize("change", [str.upper, str.lower, partial(unicodedata.normalize, "NFC")])
def test_letters_that_depend_on_their_neighbours(change):
    for text in texts("aaaeeΣΣß\u0301\u0323\u1100\u1161 ,;1.'\n"):
        assert long_texts.word_by_word(change, text) == change(text)


def test_ends_and_parts():
    for text in texts("     \n\xa0\x1ca"):
        assert long_texts.stripped(text) == text.strip()
        assert long_texts.sliced(text, 5, 40) == text[5:40]
        assert long_texts.find(text, "") == 0


def test_joining_and_decoding():
    all_texts = texts("a%sä€😀\ufeff")
    assert long_texts.joined_texts("%", all_texts * 10) == "%".join(all_texts * 10)
    for text in all_texts:
        assert long_texts.from_utf8(memoryview(text.encode())) == text
    with pytest.raises(UnicodeDecodeError):
        long_texts.from_utf8(memoryview("ab€".encode()[:-1]))


@pytest.mark.parametrize("letter", ["", "\x7f", "\x80", "ÿ", "\u0100", "\ud83d\ude00", "\uffff", "😀"], ids=ascii)
def test_a_text_that_was_filled_in_parts_is_like_any_other(letter):
    wanted = "a" * 20 + letter
    made = long_texts.sliced(f"😀{wanted}😀", 1, 1 + len(wanted))
    assert (made, hash(made), made.isascii()) == (wanted, hash(wanted), wanted.isascii())
    joined, plain = long_texts.concatenated([made, "b"]), made + "b"
    assert (sys.getrefcount(joined), sys.getsizeof(joined)) == (sys.getrefcount(plain), sys.getsizeof(plain))
