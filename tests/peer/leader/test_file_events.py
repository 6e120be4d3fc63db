"""File results are reported as soon as they are recorded, including those from before a takeover."""

from typing import Any

import msgspec

from meshwit import events
from meshwit.blob import Blob
from meshwit.lang.value_files import file_of
from meshwit.peer.leader.script.journal import Journal
from tests.peer.leader.leader_harness import LeaderHarness, grid


class Frame(msgspec.Struct, frozen=True):
    """As a renderer gives it."""

    number: int
    image: Any


class Painting(LeaderHarness):
    """Its items give pictures instead of numbers, every other one in a record."""

    def value(self, step: int, number: int) -> Any:
        picture = Blob(f"{number:064x}", 100 + number, "image/png")
        return Frame(number, picture) if number % 2 else picture


def reported_files(job: LeaderHarness) -> list[tuple[int, int]]:
    """Item and size of the files that were told."""
    return [
        (each.item, each.size) for event in job.events if isinstance(event, events.FilesMade) for each in event.files
    ]


def test_files_are_reported_with_positions():
    job = Painting(grid(4))
    job.ends(2, 1)
    assert sorted(reported_files(job)) == [(1, 101), (2, 102)]
    job.ends(3, failing={3: "no paint"})
    assert len(reported_files(job)) == 2


def test_numbers_are_not_files():
    job = LeaderHarness(grid(4)).works()
    assert reported_files(job) == []
    assert [file_of(value) for value in (1, None, "text", [Blob("a", 1, "image/png")], Frame(1, 2))] == [None] * 5


def test_new_leader_reports_inherited_files():
    first = Painting(grid(4))
    first.ends(0, 1)
    journal: Journal = first.leader.journal
    assert sorted(reported_files(Painting(grid(4), journal=journal))) == [(0, 100), (1, 101)]
