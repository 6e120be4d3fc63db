"""What a release has pickled still loads, and every release loads the scripts that are pickled today."""

import copy
import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

import meshwit
from tests.released import pickles
from tests.released.releases import FOLDER, TODAY, environment


def run(code: Path, action: str, folder: Path, *arguments: Path) -> None:
    (folder / "user_maths.py").write_text(pickles.CONTROLLER)
    variables = os.environ | environment(code, folder) | {"MESHWIT_HOME": str(folder / "home")}
    command = [sys.executable, pickles.__file__, action, folder / "saved.pickle", *arguments]
    subprocess.run(command, env=variables, cwd=folder, check=True)


@pytest.mark.sample(1)
def test_released_pickles_load(released: Path, tmp_path: Path) -> None:
    run(released, "save", tmp_path, FOLDER / released.name / "python_api.txt")
    run(TODAY, "check", tmp_path)


@pytest.mark.long
def test_releases_run_todays_pickled_scripts(released: Path, tmp_path: Path) -> None:
    run(TODAY, "save", tmp_path)
    run(released, "check", tmp_path)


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
