"""Which device supplies a block."""

import random
from collections import Counter

import pytest

from meshwit.workspace.file_view.blocks.block_holders import CALLER, BlockHolders
from meshwit.workspace.file_view.queries import FileBlocks
from meshwit.workspace.observations import FileStatus


def run_of(start, stop, changed_ns=0):
    return FileBlocks(b"/file", FileStatus(0o100644, changed_ns=changed_ns), list(range(start, stop)))


@pytest.mark.parametrize("seed", range(10))
def test_the_caller_sends_each_block_once_and_others_only_what_they_asked_for_earlier(seed):
    devices = {f"d{size}": size for size in range(1, 9)}
    requests = [(name, run_of(at, min(64, at + size))) for name, size in devices.items() for at in range(0, 64, size)]
    random.Random(seed).shuffle(requests)
    holders, asked, sent = BlockHolders(), set(), Counter()
    for device, wanted in requests:
        parts = [
            (source, run) for source, runs in holders.assign(device, [wanted], lambda _: True).items() for run in runs
        ]
        assert sorted(block for _, run in parts for block in run.blocks) == wanted.blocks
        for source, run in parts:
            assert run == run_of(run.blocks[0], run.blocks[-1] + 1)
            assert source == CALLER or {(source, block) for block in run.blocks} <= asked
            sent[source] += len(run.blocks)
        asked.update((device, block) for block in wanted.blocks)
    assert sent[CALLER] == 64


def test_the_caller_supplies_other_versions_second_requests_and_devices_without_a_neighbour():
    holders = BlockHolders()
    holders.assign("a", [run_of(0, 2)], lambda _: True)
    assert list(holders.assign("b", [run_of(0, 2, changed_ns=1)], lambda _: True)) == [CALLER]
    assert list(holders.assign("b", [run_of(0, 2)], lambda _: True)) == ["a"]
    assert list(holders.assign("b", [run_of(0, 2)], lambda _: True)) == [CALLER]
    assert list(holders.assign("c", [run_of(0, 2)], lambda device: device == "c")) == [CALLER]
