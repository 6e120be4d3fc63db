"""The paths of a batch's tasks are predicted from their words."""

import dataclasses
import pickle
import sys
from pathlib import Path, PurePosixPath

import pytest

from meshwit.workspace.file_view.batches.path_forecast import PathForecast
from meshwit.workspace.file_view.batches.task_words import find_call_words
from meshwit.workspace.observations import FileStatus, Observation, TaskObservations


def predict(words, list_paths):
    """Return what is expected after the first two of these tasks, each of which has one word."""
    forecast = PathForecast()
    forecast.begin_batch({position: [b"same", word.encode()] for position, word in enumerate(words)})
    for position, word in enumerate(words[:2]):
        paths = ["/work1", "/work1/model.bin", *(f"/work1/{path}" for path in list_paths(word))]
        observed = TaskObservations(b"/work1", {path.encode(): Observation(FileStatus(0o644)) for path in paths})
        forecast.learn(position, observed, [])
    return {path.decode().removeprefix("/work1/") for path in forecast.take_expected()}


@pytest.mark.parametrize(
    ("words", "list_paths"),
    [
        (["in/a.png", "in/b.png", "in/c.d.png"], lambda word: [word, f"out/{PurePosixPath(word).name}"]),
        (["in/a.png", "in/b.jpeg", "in/c.gif"], lambda word: [f"out/{PurePosixPath(word).stem}_small.webp"]),
        (["a.tar.gz", "b.tar.gz", "c.tar.gz"], lambda word: [word, word.partition(".")[0]]),
        (["in/x/a", "in/y/b", "in/z/c"], lambda word: [word.replace("in/", "out/")]),
        (["0", "1", "2", "31"], lambda word: [f"in/{word}.txt", f"runs/{word}/{word}.json"]),
        (["9", "10", "11", "1234"], lambda word: [f"frame_{int(word):04}.exr"]),
    ],
)
def test_paths_that_follow_from_a_word_are_expected(words, list_paths):
    assert predict(words, list_paths) == {path for word in words[2:] for path in list_paths(word)}


def test_names_that_follow_from_nothing_are_not():
    names = iter(["out/x81f-a", "out/q22c-b"])
    assert predict(["a", "b", "c"], lambda _: [next(names)]) == set()


@dataclasses.dataclass
class Scene:
    file: Path
    frame: int


class Alarm:
    def __reduce__(self):
        return sys.exit, ("it has run",)


def test_the_words_of_a_call_are_found_without_running_anything():
    arguments = "a.txt", PurePosixPath("in/b.txt"), [7, None], Scene(Path("c"), 12), Alarm()
    call = pickle.dumps((print, arguments, {"suffix": ".png"}), 5)
    assert find_call_words((call, [], None)) == [b"a.txt", b"in/b.txt", b"7", b"c", b"12", b"it has run", b".png"]


@pytest.mark.parametrize("item", [None, (), (b"\x80\x05junk", []), (pickle.dumps(7), [])])
def test_other_items_have_none(item):
    assert find_call_words(item) == []
