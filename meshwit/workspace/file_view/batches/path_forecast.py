"""Predicts the paths that the next tasks of a batch will use, from those that the last two have used. Core.

If the task with the word `in/7.png` has used `out/7.jpg`, and the one before it had the same relation, then the task
with `in/8.png` will use `out/8.jpg`. A wrong forecast costs only traffic.
"""

import itertools
import stat
from collections.abc import Container, Iterator, Mapping
from functools import cache, partial
from typing import Final, NamedTuple

from meshwit.workspace.file_view.batches.task_words import Words
from meshwit.workspace.file_view.blocks.block_size import count_blocks
from meshwit.workspace.file_view.queries import ExaminePaths, ExpectedUse, FileBlocks, ViewAnswer
from meshwit.workspace.observations import FileStatus, TaskObservations

PATHS_MAX: Final = 32
"""Only this many of a task's own paths are explained. Tasks that have more are not short."""
EXPECTED_BLOCKS_MAX: Final = 256
"""The limit for the expected files of one batch. Further blocks are fetched as they are read."""
_STARTS: Final = 0, -1, 1, 2, 3
_CUTS: Final = 0, 1, 2


class _Part(NamedTuple):
    """A part of the word at a `place`: its components from `start` on, without the last `cuts` extensions."""

    place: int
    start: int
    cuts: int

    def take(self, words: Words) -> bytes:
        word = words[self.place] if self.place < len(words) else b""
        *folders, name = word.split(b"/")[self.start :] or [b""]
        return b"/".join([*folders, name.rsplit(b".", self.cuts)[0]])


class _Rule(NamedTuple):
    """Makes a path by joining `pieces` with a part, which is padded with zeros to a `width`."""

    part: _Part
    pieces: tuple[bytes, ...]
    width: int = 0

    def apply(self, words: Words) -> bytes:
        return self.part.take(words).zfill(self.width).join(self.pieces)


class PathForecast:
    """Follows the tasks of one slot and job."""

    def __init__(self) -> None:
        self._rules: dict[_Rule, ExpectedUse] = {}
        self._words: dict[int, Words] = {}
        self._earlier: tuple[Words, Container[bytes]] = [], ()
        self._is_taken = False

    def begin_batch(self, words: dict[int, Words]) -> None:
        """Note the words of the tasks that follow, by position."""
        self._words, self._is_taken = words, False

    def renew(self) -> None:
        """Let `take_expected` return its paths again."""
        self._is_taken = False

    def take_expected(self) -> dict[bytes, ExpectedUse]:
        """Return the paths of the tasks that have not ended, in their order; or none, if that has been done."""
        if self._is_taken:
            return {}
        self._is_taken = True
        return {rule.apply(words): use for words in self._words.values() for rule, use in self._rules.items()}

    def learn(self, position: int, observed: TaskObservations, read: list[FileBlocks]) -> set[bytes]:
        """Note that a task has ended, and return those of its paths that follow from its words."""
        words = self._words.get(position, [])
        while self._words and (first := next(iter(self._words))) <= position:
            del self._words[first]
        known = {rule.apply(words): rule for rule in self._rules}
        uses = {file.path: _describe_use(file) for file in read}
        rules, list_parts = {}, cache(partial(_list_parts, words))
        for path in itertools.islice(self._list_own(observed), PATHS_MAX):
            if rule := known.get(path) or self._explain(path, list_parts(), observed.folder):
                rules[rule] = uses.get(path, ExpectedUse.STATUS)
        self._is_taken &= rules.keys() <= self._rules.keys()
        self._rules, self._earlier = rules, (words, observed.paths.keys())
        return {rule.apply(words) for rule in rules}

    def _list_own(self, observed: TaskObservations) -> Iterator[bytes]:
        """Yield the paths that the task before has not used. Those in a new folder need no lookup."""
        for path in observed.paths:
            folder = observed.paths.get(path.rpartition(b"/")[0])
            if path not in self._earlier[1] and (folder is None or folder.status is not None):
                yield path

    def _explain(self, path: bytes, parts: Mapping[_Part, bytes], folder: bytes) -> _Rule | None:
        """Return a rule that gives this path, and that gives a path of the task before."""
        earlier_words, earlier_paths = self._earlier
        rules = _list_rules(path, parts, folder) if earlier_words else ()
        return next((rule for rule in rules if rule.apply(earlier_words) in earlier_paths), None)


def list_expected_blocks(query: ExaminePaths, answer: ViewAnswer) -> list[FileBlocks]:
    """Return what the tasks of a batch will read, in their order."""
    files, room = [], EXPECTED_BLOCKS_MAX
    for path, use in query.expected.items():
        if use and isinstance(status := answer.statuses.get(path), FileStatus) and stat.S_ISREG(status.mode):
            count = min(count_blocks(status.size), room if use is ExpectedUse.WHOLE else min(room, 1))
            files += [FileBlocks(path, status, list(range(count)))] if count else []
            room -= count
    return files


def _describe_use(file: FileBlocks) -> ExpectedUse:
    return ExpectedUse.WHOLE if len(file.blocks) == count_blocks(file.status.size) else ExpectedUse.START


def _list_parts(words: Words) -> Mapping[_Part, bytes]:
    """Return the parts with their texts. The longest come first, since they leave the least to chance."""
    parts = itertools.starmap(_Part, itertools.product(range(len(words)), _STARTS, _CUTS))
    texts = ((part, text) for part in parts if (text := part.take(words)))
    return dict(sorted(texts, key=lambda pair: -len(pair[1])))


def _list_rules(path: bytes, parts: Mapping[_Part, bytes], folder: bytes) -> Iterator[_Rule]:
    above = folder if path.startswith(folder) else b""
    for part, text in parts.items():
        first, *rest = path.removeprefix(above).split(text)  # an absolute word has parts below the folder too
        pieces = above + first, *rest
        if len(rest) > 1:
            yield _Rule(part, pieces)
        for split in range(1, len(pieces)):  # a short text also occurs by chance
            before, after = text.join(pieces[:split]), text.join(pieces[split:])
            if text.isdigit() and (bare := before.rstrip(b"0")) != before:
                yield _Rule(part, (bare, after), len(before + text) - len(bare))
            yield _Rule(part, (before, after))
