"""Decides from which device a worker gets a block, so that the caller sends each block about once. Core.

A device counts as a holder from the moment it asks, and answers others when its own copy has arrived. It is only ever
referred to devices that asked before it, so no two wait for each other.
"""

import threading
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final

from meshwit.workspace.file_view.queries import FileBlocks

BLOCKS_MAX: Final = 200_000
"""The holders of this many blocks are remembered, which is 26 GB of large files."""
CALLER: Final = ""


class BlockHolders:
    """The holders of the blocks that one job has served. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._holders: OrderedDict[tuple[object, int], list[str]] = OrderedDict()
        self._sources: defaultdict[str, set[str]] = defaultdict(set)
        self._followers: Counter[str] = Counter()

    def assign(
        self, device: str, runs: Iterable[FileBlocks], is_usable: Callable[[str], bool]
    ) -> dict[str, list[FileBlocks]]:
        """Divide runs of consecutive blocks among the usable devices that hold them, and `CALLER`."""
        assigned: dict[str, list[FileBlocks]] = {}
        is_usable = cache(is_usable)  # most blocks have the same holders
        with self._lock:
            for run in runs:
                version, previous = (run.path, run.status.version), None
                for block in run.blocks:
                    source = self._choose(device, self._holders.setdefault((version, block), []), is_usable)
                    self._holders.move_to_end((version, block))
                    if source != previous:
                        assigned.setdefault(source, []).append(FileBlocks(run.path, run.status, []))
                    assigned[source][-1].blocks.append(block)
                    previous = source
            while len(self._holders) > BLOCKS_MAX:
                self._holders.popitem(last=False)
        return assigned

    def _choose(self, device: str, holders: list[str], is_usable: Callable[[str], bool]) -> str:
        if device in holders:  # its first source has failed, and others may be waiting for it
            return CALLER
        known = self._sources[device]
        # A new source may need a new link. Two followers for each give a tree, through which a block spreads quickly.
        candidates = filter(is_usable, holders)
        source = min(candidates, key=lambda holder: (holder not in known, self._followers[holder] // 2), default=CALLER)
        holders.append(device)
        if source not in known:
            known.add(source)
            self._followers[source] += 1
        return source
