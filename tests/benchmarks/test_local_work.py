"""The benchmark of local work runs, here with little of it; its figures count only on a quiet machine."""

import argparse
import sys

import pytest

from benchmarks import local_work


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="it reads what a child used as only Unix tells")
def test_workloads_are_measured_at_two_sizes(monkeypatch, capsys):
    monkeypatch.setattr(local_work, "FILES", 20)
    monkeypatch.setattr(local_work, "VALUES", 100)
    verdicts = local_work.local_work(argparse.Namespace(rounds=1))

    assert [verdict["what"].partition(",")[0] for verdict in verdicts[::4]] == [
        "2 hashes of 10 kB files",
        "10 values in a result",
    ]
    assert len(verdicts) == 8
    assert "100 in " in capsys.readouterr().out
