"""Every option takes the same sizes and durations."""

import pytest

from meshwit.bench import durations
from meshwit.bench.resources import parse_resources
from meshwit.cli import run_options
from meshwit.client.each.options import parse_block


@pytest.mark.parametrize(("text", "size"), [("1.5g", 1_500_000_000), ("64Mi", 2**26), ("10 MB", 10**7), ("2KiB", 2048)])
def test_sizes(text, size):
    assert run_options.parse_size(text, "--disk") == parse_block(text) == size
    assert parse_resources(memory=text) == parse_resources(memory=size)


def test_only_a_block_counts_capitals_by_1024():
    assert (run_options.parse_size("1M", "--disk"), parse_block("1M")) == (10**6, 2**20)


@pytest.mark.parametrize(("text", "seconds"), [("10min", 600), ("1h 30m", 5400), (".5 sec", 0.5), ("2W", 14 * 86_400)])
def test_durations(text, seconds):
    assert durations.parse_duration(text, "--timeout") == run_options.parse_duration(text, "--keep") == seconds


@pytest.mark.parametrize("text", ["1 2", "5ms", "1.2.3", "-1", "41d"])
def test_wrong_durations(text):
    with pytest.raises(ValueError, match="--timeout"):
        durations.parse_duration(text, "--timeout")
