"""What the calls of a named map have used besides their arguments, and whether that is still the same.

A process can keep what it has read, as a cached loader does. So a result depends on all that its process has read
before. Each result carries only the new observations, as the next link of its process's chain. The exception
is a file that items name: it counts only for the calls that name or read it, and stays out of the chain.
"""

from collections.abc import Callable, Iterable
from functools import cache
from typing import Final

import msgspec

from meshwit.workspace.path_stamps import CallInput, InputKind
from meshwit.workspace.paths import parents

_OF_PROCESS: Final = frozenset({InputKind.VARIABLE, InputKind.UNKNOWN, InputKind.CODE, InputKind.ARCHIVED})


class CallTrace(msgspec.Struct, frozen=True, array_like=True):
    """Sent with a result, which depends on the first `links` links of its process. `new` is the last one, or empty.

    Attributes:
        own: the observations that count for this result alone, such as those of the files that its call has written.
        written: the names of those files.
    """

    process: str = ""
    links: int = 0
    new: list[CallInput] = []
    own: list[CallInput] = []
    written: list[bytes] = []


type InputChains = dict[str, dict[int, list[CallInput]]]
"""The links of each process, numbered from 1."""


class InputLedger:
    """Decides which of the observations of one process count for which of its calls."""

    def __init__(self, process: str) -> None:
        self._process, self._links = process, 0
        self._chained: set[CallInput] = set()
        self._unsent: set[CallInput] = set()
        self._shared: set[bytes] = set()
        self._by_name: dict[bytes, set[CallInput]] = {}
        self._own: set[CallInput] = set()

    def share(self, names: Iterable[bytes]) -> None:
        """Let files count for all calls even if items name them, because an import or initializer has read them."""
        self._shared.update(names)

    def add_call(self, named: Iterable[bytes], observed: Iterable[CallInput]) -> None:
        """Note the paths that the item of a call names, and what the call has used, even if it has failed."""
        self._own = set()
        current = set(named)
        for name in current:
            earlier = self._by_name.setdefault(name, set())
            # The process may have kept what it read for an earlier item. A folder that many items name can hold any
            # number of files, so those join the chain instead of being repeated with each result.
            below = {seen for seen in earlier if seen.name != name}
            self._unsent |= below - self._chained
            earlier -= below
            self._own |= earlier
        for seen in observed:
            if owners := self._find_owners(seen, current):
                self._own.add(seen)
                for name in owners:
                    self._by_name[name].add(seen)
            elif seen not in self._chained:
                self._unsent.add(seen)

    def _find_owners(self, seen: CallInput, current: set[bytes]) -> set[bytes]:
        if not self._by_name or seen.name in self._shared or seen.kind in _OF_PROCESS:
            return set()
        return current.intersection(parents(seen.name)) | ({seen.name} if seen.name in self._by_name else set())

    def take_trace(self, outputs: list[CallInput]) -> CallTrace:
        """Return the trace of the latest call, which has succeeded."""
        new, self._unsent = sorted(self._unsent), set()
        self._chained.update(new)
        self._links += bool(new)
        written = [output.name for output in outputs if output.stamp]
        replaced = {output.name for output in outputs}
        own = sorted(seen for seen in self._own if seen.name not in replaced)
        return CallTrace(self._process if self._links else "", self._links, new, own + outputs, written)


class InputCheck:
    """Decides which results are still valid.

    Attributes:
        changed: the observations that were found to hold no longer, in that order.
    """

    def __init__(self, chains: InputChains, is_unchanged: Callable[[CallInput], bool]) -> None:
        self.chains = chains
        self.changed: dict[CallInput, None] = {}
        self._is_unchanged = cache(is_unchanged)
        self._valid_links: dict[str, int] = {}

    def add(self, trace: CallTrace) -> None:
        """Learn the link of a result."""
        if trace.new:
            self.chains.setdefault(trace.process, {})[trace.links] = trace.new

    def is_valid(self, trace: CallTrace) -> bool:
        """Whether the inputs of a result are unchanged. A link that was lost with another result counts as changed."""
        chain, valid = self.chains.get(trace.process, {}), self._valid_links.get(trace.process, 0)
        while valid < trace.links and valid + 1 in chain and self._are_unchanged(chain[valid + 1]):
            valid += 1
        self._valid_links[trace.process] = valid
        return valid >= trace.links and self._are_unchanged(trace.own)

    def _are_unchanged(self, inputs: list[CallInput]) -> bool:
        changed = next((observed for observed in inputs if not self._is_unchanged(observed)), None)
        if changed is not None:
            self.changed[changed] = None
        return changed is None
