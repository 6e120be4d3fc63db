"""Decides which paths the copy of a run gets, however its command spells them."""

import glob
import itertools
import os
import posixpath
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from meshwit.named_paths.classifier import PathClassifier, PathPlace
from meshwit.named_paths.command_needs import COMPUTED, CommandNeeds, Mention
from meshwit.named_paths.text_arguments import select_embeddable
from meshwit.programs.respelling import AbsolutePathError, MarkedCommand, mark_command
from meshwit.workspace.copies.layers import NotPortableError
from meshwit.workspace.copies.outside_listing import OutsideListing
from meshwit.workspace.paths import locate


@dataclass
class RunPaths:
    """What a copy is made from. The first five fields are as in `CommandNeeds`, but may have outside paths.

    Attributes:
        marked: the command, if it has absolute paths.
        checked: how those of them begin that the run must use; see `select_embeddable`.
        is_plain: all paths are relative, and stay in the folder.
    """

    paths: list[str]
    patterns: list[str]
    append_only: list[str]
    rewritten: list[str]
    operands: set[str]
    marked: MarkedCommand | None = None
    checked: list[str] = field(default_factory=list)
    is_plain: bool = True

    @classmethod
    def of_plain(cls, needs: CommandNeeds) -> RunPaths:
        """Return the plain paths of a command."""
        return cls([*needs.paths], [*needs.patterns], [*needs.append_only], [*needs.rewritten], {*needs.operands})

    def add(self, path: str, redirection: str = "") -> None:
        """Add a path that follows `>`, `>>`, or neither."""
        (self.append_only if redirection == ">>" else self.paths).append(path)
        if redirection == ">":
            self.rewritten.append(path)
        elif redirection != ">>":
            self.operands.add(path)


class PathGatherer:
    """Gathers the paths of one job's runs, on the caller's device."""

    def __init__(self, classifier: PathClassifier) -> None:
        self._classifier, self._folder = classifier, classifier.folder
        self._listing = OutsideListing(self._folder, None)

    def gather(self, needs: CommandNeeds, included: Sequence[str] = (), *, may_respell: bool = True) -> RunPaths:
        """Return the paths of a command. Raises NotPortableError if it can work only with the real ones.

        Args:
            included: the paths and patterns that the user has added.
            may_respell: absolute paths may be changed to lead into a copy.
        """
        found, mentions = RunPaths.of_plain(needs), list(self._choose_readings(needs.mentions))
        self._add_links_out(found)
        checked = {id(mention) for mention in select_embeddable(needs.sources[0].words, mentions)}
        for mention in mentions:
            self._add_mention(mention, found, is_checked=id(mention) in checked)
        for text in included:
            self._add_included(text, found)
        if needs.prints_folder:
            raise AbsolutePathError("calls pwd or realpath, and may use that path as text")
        if absolute := [mention for mention in mentions if mention.named.root is not None]:
            if not may_respell:
                raise AbsolutePathError(f"uses {absolute[0].text}, an absolute path")
            found.marked = mark_command(needs, absolute, self._classifier)
        return found

    def _choose_readings(self, mentions: Sequence[Mention]) -> Iterator[Mention]:
        """Yield one meaning for each part of a word: in `/a b.txt` and `/a.png[0]`, the path may end at two places."""
        for _, in_word in itertools.groupby(mentions, lambda mention: id(mention.word)):
            taken: Mention | None = None
            for mention in sorted(in_word, key=lambda each: (each.offset, *self._rank(each))):
                is_same_text = taken and (taken.offset, taken.text) == (mention.offset, mention.text)
                if taken is None or is_same_text or mention.offset >= taken.offset + len(taken.text):
                    yield (taken := mention)

    def _rank(self, mention: Mention) -> tuple[int, int]:
        """What exists comes first, then a name in an existing folder, and of either the longest."""
        file = locate(self._folder, mention.named.path)
        if os.path.lexists(file) or (mention.pattern and any(glob.iglob(str(locate(self._folder, mention.pattern))))):
            return 0, -len(mention.text)
        return (1, -len(mention.text)) if os.path.isdir(file.parent) else (2, len(mention.text))

    def _add_mention(self, mention: Mention, found: RunPaths, *, is_checked: bool) -> None:
        named, found.is_plain = mention.named, False
        if named.place is PathPlace.KERNEL:
            raise NotPortableError(f"uses {mention.text}, which belongs to this device")
        if named.root is None and mention.text.split("/").count("..") >= len(self._folder.parts):
            raise NotPortableError(f"uses {mention.text}, which leads above the root")
        # A computed path names no file, but has its folder listed.
        path = named.path + (COMPUTED if mention.is_computed else "")
        real = self._check(path, mention.text)
        found.add(self._name(path, real), mention.word.after)
        if mention.pattern:
            self._add_pattern(mention.pattern, found)
        if is_checked and named.root is not None:
            start = real.removesuffix(COMPUTED) if mention.is_computed else real
            found.checked.append(re.split(r"[*?\[{%]", start)[0] if mention.pattern else start)

    def _add_pattern(self, pattern: str, found: RunPaths) -> None:
        if not pattern.startswith("/"):
            found.patterns.append(pattern)
            return
        self._check(posixpath.dirname(re.split(r"[*?\[]", pattern)[0]), pattern)
        found.patterns.append(pattern)

    def _add_included(self, text: str, found: RunPaths) -> None:
        if (named := self._classifier.classify(Path(os.path.normpath(self._folder / text)).as_posix())) is None:
            raise NotPortableError(f"uses {text}, outside the folder")
        is_literal = os.path.lexists(locate(self._folder, named.path))
        if named.place is not PathPlace.INSIDE:
            found.is_plain = False
            self._check(named.path, text)
        self._add_pattern(glob.escape(named.path) if is_literal else named.path, found)

    def _add_links_out(self, found: RunPaths) -> None:
        """Name the plain paths as outside ones if a link leads them there."""
        linked = filter(self._has_link, (*found.paths, *found.append_only))
        real = {path: self._check(path, path) for path in linked if self._listing.follow(path).path.startswith("/")}
        for listed in (found.paths, found.append_only, found.rewritten):
            listed[:] = [real.get(path, path) for path in listed]
        found.operands = {real.get(path, path) for path in found.operands}
        found.paths += itertools.starmap(self._name, real.items())
        found.is_plain = not real

    def _has_link(self, path: str) -> bool:
        steps = itertools.accumulate(path.split("/"), posixpath.join)
        return any(os.path.islink(os.path.join(self._folder, step)) for step in steps)

    def _check(self, path: str, spelled: str) -> str:
        """Return a path without its links. Raises NotPortableError if it cannot travel."""
        real = self._listing.follow(path).path
        if real.startswith("/") and (obstacle := self._classifier.find_obstacle(path)):
            raise NotPortableError(f"uses {spelled}, {obstacle}")
        return real

    def _name(self, path: str, real: str) -> str:
        """An outside path makes the copy reproduce the links on the way to it."""
        return path if path == real else posixpath.join(self._classifier.folder_path, path)
