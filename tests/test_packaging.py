"""What a user installs: the wheel with its examples, the extras, and the advice on how to get them."""

import json
import os
import re
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder

import meshwit
from meshwit.extras import EXTRAS
from tests.released.releases import environment, releases

pytestmark = pytest.mark.processes

ROOT = Path(__file__).parents[1]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """The unpacked wheel of this checkout."""
    folder = tmp_path_factory.mktemp("wheel")
    (built,) = WheelBuilder(str(ROOT)).build(directory=str(folder), versions=["standard"])
    with zipfile.ZipFile(built) as archive:
        archive.extractall(folder / "site")
    return folder / "site"


def run(code, folder, *arguments):
    command = [sys.executable, "-m", "meshwit", *arguments]
    return subprocess.run(command, cwd=folder, env=os.environ | environment(code), capture_output=True, text=True)


def test_an_example_of_the_wheel_is_listed_copied_and_run(wheel, tmp_path):
    listed = json.loads(run(wheel, tmp_path, "examples", "--json").stdout)["examples"]
    assert [each["name"] for each in listed] == sorted(path.stem for path in ROOT.glob("examples/*.wit"))
    assert run(wheel, tmp_path, "examples", "words").stdout == "words.wit\n"
    assert "meshwit run words.wit" in (tmp_path / "words.wit").read_text()
    (tmp_path / "a.txt").write_text("one two two")
    assert json.loads(run(wheel, tmp_path, "run", "words.wit", "--json").stdout)["trace"] == ["two: 2", "one: 1"]


def test_a_copy_never_replaces_an_edited_file(tmp_path):
    (tmp_path / "film.wit").write_text("edited")
    done = run(ROOT, tmp_path, "examples", "film.wit")
    assert done.returncode == 2 and "exists and differs" in done.stderr
    assert (tmp_path / "film.wit").read_text() == "edited"


def test_an_unknown_example_gets_the_list(tmp_path):
    done = run(ROOT, tmp_path, "examples", "../README")
    assert done.returncode == 2 and "film, mandelbrot" in done.stderr


def test_messages_name_the_packages_of_each_extra():
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["optional-dependencies"]

    def requirements(extra):
        for requirement in declared[extra]:
            inner = re.fullmatch(r"meshwit\[(\w+)]", requirement)
            yield from requirements(inner[1]) if inner else [requirement.partition(";")[0]]

    assert {extra: tuple(requirements(extra)) for extra in EXTRAS} == EXTRAS


def test_nothing_advises_to_install_the_name_from_pypi():
    patterns = ("*.md", "docs/**/*.md", "examples/*.wit", "editors/vscode/*.js", "meshwit/**/*.py", "meshwit/**/*.js")
    advice = re.compile(r"""pipx? install (-\S+ )*['"]?meshwit(?![-_]|\S* @)""")
    files = [path for pattern in patterns for path in ROOT.glob(pattern)]
    assert [path.name for path in files if advice.search(path.read_text("utf-8"))] == []


def test_version_is_new():
    released = {wheel.name.split("-")[1] for release in releases() for wheel in release.folder.glob("*.whl")}
    assert meshwit.__version__ not in released
