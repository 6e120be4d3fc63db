"""docs/reference/storage.md lists each file that releases have stored."""

import re
import tarfile

import pytest

from tests.released.releases import HOME, TODAY, Release, releases
from tests.released.stored_home import PLACES

ROW = re.compile(r"^\| `([^`]+)` \|", re.MULTILINE)
PLACEHOLDER = re.compile(r"\b[A-Z]+\b")


def listed() -> list[re.Pattern[str]]:
    """Files as patterns; words in capitals stand for any name."""
    page = (TODAY / "docs/reference/storage.md").read_text(encoding="utf-8")
    return [re.compile(PLACEHOLDER.sub("[^/]+", re.escape(file))) for file in ROW.findall(page)]


@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_each_stored_file_is_listed(release: Release) -> None:
    with tarfile.open(release.folder / HOME) as packed:
        names = [each.name.partition("/")[2] for each in packed if each.isfile()]
    stored = {name.removeprefix(f"{place}/") for name in names for place in PLACES if name.startswith(f"{place}/")}
    assert len(stored) > 10
    assert [name for name in stored if not any(each.fullmatch(name) for each in listed())] == []
