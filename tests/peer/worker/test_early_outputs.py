"""The output of a long task is sent once: early, or with its result."""

import pytest

from meshwit.events import Lane
from meshwit.model.joined_output import join_streams, split_streams
from meshwit.peer.worker.output_streaming import EarlyOutputs


class Task:
    """Item 5 of step 3 in slot 0, seen four times a second."""

    def __init__(self):
        self.printed, self.stderr, self.now = "", "", 0.0
        self.early = EarlyOutputs(
            lambda: [Lane(0, "running", "3", 5)],
            lambda _, start, size, stderr: (self.stderr if stderr else self.printed).encode()[start : start + size],
        )

    def run(self, seconds):
        reported = []
        for _ in range(int(4 * seconds)):
            self.now += 0.25
            reported += [text for *_, text in self.early.news(self.now)]
        return "".join(reported)

    def end(self):
        texts, output = self.early.ended(3, 0, {5: join_streams(self.printed, self.stderr)})
        return texts[5][output.get(5, 0) :]


def test_short_task_output_is_one_chunk():
    task = Task()
    task.printed = "a\nb\n"
    assert (task.run(0.75), task.end()) == ("", "a\nb\n")


@pytest.mark.parametrize("printed", ["a\n", "ä" * 9001 + "\nb\n", "x" + "€" * 9000 + "\n", "line\n" * 5000])
def test_output_is_sent_once(printed):
    task = Task()
    task.printed = printed + "half"
    assert task.run(5) == printed
    task.printed += " a line\n"
    assert task.end() == "half a line\n"


def test_each_stream_is_sent_once_and_has_its_own_limit():
    task = Task()
    task.printed, task.stderr = "a\n", "b\nc"
    assert split_streams(task.run(2)) == ("a\n", "b\n")
    task.printed += "d\n"
    assert split_streams(task.end()) == ("d\n", "c")
    task.stderr = "x" * 20_000
    assert split_streams(task.end())[0] == "a\nd\n"


def test_retry_prints_again():
    task = Task()
    for task.printed in ("first try\n", "the second attempt\n"):
        assert task.run(2) == task.printed
        task.early.died(0)
