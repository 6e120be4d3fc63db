"""docs/reference/storage.md lists each file that releases have stored, and releases can open today's records."""

import re
import subprocess
import sys
import tarfile
from pathlib import Path

import msgspec
import pytest

from meshwit.peer.replication.records import Content, Part, ResultsRecord, Span
from tests.released.releases import HOME, TODAY, Release, environment, releases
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


DECODING = """
import sys
from meshwit.peer.replication.records import decode_body
for part in decode_body(sys.stdin.buffer.read()).parts:
    print(part.items.first, bytes(part.content.header).decode(), hasattr(part, "device"))
"""


def test_release_skips_the_newer_fields_of_a_part(tmp_path: Path) -> None:
    [code] = [release.unpack(tmp_path) for release in releases() if release.folder.name == "2013aef"]
    parts = [Part(Span(first, 1), Content(b"value"), device="den", seconds=1.5) for first in (3, 4)]
    record = msgspec.msgpack.encode(ResultsRecord((0,), 0, parts))
    printed = subprocess.check_output([sys.executable, "-c", DECODING], input=record, cwd=code, env=environment(code))
    assert printed.splitlines() == [b"3 value False", b"4 value False"]
