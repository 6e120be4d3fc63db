"""What a release has pickled still loads."""

import copy
import lzma
import pickle
import sys
from pathlib import Path

import pytest

import meshwit
from tests.released import pickles
from tests.released.releases import PICKLES, TODAY, Release, releases, run_pickles
from tests.selection import skip_as_not_applicable

RECORDING_PYTHON = (3, 15)
"""It recorded the releases up to 0.1.2, whose pickles of scripts contain bytecode."""


@pytest.mark.processes
@pytest.mark.sample(1)
@pytest.mark.parametrize("release", releases(), ids=lambda release: release.name)
def test_released_pickles_load(release: Release, tmp_path: Path) -> None:
    """In a new process, because loading a compiled script adds placeholders to modules."""
    file = release.folder / PICKLES
    if sys.version_info[:2] != RECORDING_PYTHON and b"_make_function" in lzma.decompress(file.read_bytes()):
        skip_as_not_applicable("no Python loads the bytecode of another")
    run_pickles(TODAY, "check", tmp_path, file)


def test_script_is_pickled_as_its_source() -> None:
    script = meshwit.compile(pickles.SCRIPT, "saved.wit")
    saved = pickle.dumps(script)
    assert len(saved) < len(pickles.SCRIPT) + 200
    for loaded in (pickle.loads(saved), copy.deepcopy(script)):
        assert (loaded.text, loaded.filename, list(loaded.jobs)) == (pickles.SCRIPT, "saved.wit", ["Main"])


def test_script_error_survives_pickling() -> None:
    with pytest.raises(meshwit.ScriptError) as raised:
        meshwit.compile("Job:Main() { Return(missing); }")
    loaded = pickle.loads(pickle.dumps(raised.value))
    assert (str(loaded), loaded.diagnostics) == (str(raised.value), raised.value.diagnostics)
