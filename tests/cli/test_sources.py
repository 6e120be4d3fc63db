"""Scripts as editors and shells save them."""

from pathlib import Path

import pytest

from meshwit.client.errors import CommandError
from meshwit.client.jobs.script_sources import read_source

SCRIPT = 'Job:Main()\n{\n    Trace("é");\n}\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_windows_encodings(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "job.wit"
    file.write_bytes(SCRIPT.replace("\n", "\r\n").encode(encoding))
    assert read_source(str(file)).text == SCRIPT


def test_encoding_error_has_line_and_hint(tmp_path: Path) -> None:
    file = tmp_path / "job.wit"
    file.write_bytes(SCRIPT.encode("windows-1252"))
    with pytest.raises(CommandError, match=r"job\.wit is not UTF-8 text: byte 0xe9 in line 3.*: save it as UTF-8"):
        read_source(str(file))
