"""Every option takes the same sizes and durations."""

import pytest

from meshwit.cli.option_values import read_duration, read_size
from meshwit.client.each.options import parse_block
from meshwit.model import durations
from meshwit.requirements.resources import parse_resources


@pytest.mark.parametrize(("text", "size"), [("1.5g", 1_500_000_000), ("64Mi", 2**26), ("10 MB", 10**7), ("2KiB", 2048)])
def test_sizes(text, size):
    assert read_size(text, "--disk") == parse_block(text) == size
    assert parse_resources(memory=text) == parse_resources(memory=size)


def test_only_block_sizes_use_binary_capitals():
    assert (read_size("1M", "--disk"), parse_block("1M")) == (10**6, 2**20)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("10min", 600), ("1h 30m", 5400), (".5 sec", 0.5), ("2W", 14 * 86_400), ("1 day 2 Minutes", 86_520)],
)
def test_durations(text, seconds):
    assert durations.parse_duration(text, "--timeout") == read_duration(text, "--keep") == seconds


@pytest.mark.parametrize("text", ["1 2", "5ms", "1.2.3", "-1", "41d", "nan", "inf"])
def test_invalid_durations(text):
    with pytest.raises(ValueError, match="--timeout"):
        durations.parse_duration(text, "--timeout")


@pytest.mark.parametrize("text", ["90", "5.", "1e3", "+2", "1_000"])
def test_bare_number_is_seconds(text):
    assert durations.parse_duration(text, "--timeout") == float(text)
