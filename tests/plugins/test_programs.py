"""Programs of the device are found where they are installed, started once and asked; their complaints are passed on."""

import os
import sys
from pathlib import Path

import pytest

from meshwit.plugins.programs.locations import ProgramLocations, installed_commands
from meshwit.plugins.programs.open_program import OpenProgram, ProgramEndedError
from meshwit.plugins.programs.surveys import survey_program
from meshwit.system import SYSTEM

pytestmark = pytest.mark.processes

ECHO = """
import json, os, sys, time
print("a banner, not an answer")
for line in sys.stdin:
    asked = json.loads(line)
    if asked == "complain":
        print("the paint is low", file=sys.stderr, flush=True)
    if asked == "crash":
        print("out of paint", file=sys.stderr, flush=True)
        os.abort()
    if asked == "sleep":
        time.sleep(3600)
    print("some progress")
    print("\\x1e" + json.dumps([asked, os.getpid()]), flush=True)
"""


@pytest.fixture
def program():
    made = OpenProgram([sys.executable, "-c", ECHO], "Echo 1.0")
    yield made
    made.close()


def test_persistent_program_replies_despite_other_output(program):
    first, second = program.ask({"frame": 1}), program.ask("ü")
    assert (first[0], second[0]) == ({"frame": 1}, "ü") and first[1] == second[1]


@pytest.mark.skipif(sys.platform == "win32", reason="there are no signals")
def test_crash_reports_last_output(program):
    for _ in range(3):
        program.ask("complain")
    with pytest.raises(ProgramEndedError) as ended:
        program.ask("crash")
    assert str(ended.value) == "Echo 1.0 ended by SIGABRT: out of paint"


def test_hung_program_times_out(program):
    with pytest.raises(ProgramEndedError, match=r"Echo .* ended"):
        program.ask("sleep", timeout_s=0.01)


def test_missing_program_is_named():
    with pytest.raises(ProgramEndedError, match=r"Echo failed to start: /no/such: .*[Ff]ile"):
        OpenProgram(["/no/such"], "Echo")


def executable(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    return path


@pytest.mark.skipif(sys.platform != "linux", reason="the folders are Linux's")
def test_program_search_locations(tmp_path, monkeypatch):
    on_path = executable(tmp_path / "bin" / "paint")
    (tmp_path / "opt").mkdir()
    (tmp_path / "opt" / "paint-1").symlink_to(tmp_path / "bin")  # the same file again
    second = executable(tmp_path / "opt" / "paint-2" / "paint")
    steam = executable(tmp_path / ".local/share/Steam/steamapps/common/Paint/paint")
    executable(tmp_path / ".local/share/flatpak/exports/bin/org.paint.Paint")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(on_path.parent))
    monkeypatch.delenv("PAINT", raising=False)
    places = ProgramLocations(
        "paint", "PAINT", {"linux": ["~/opt/paint*/paint"]}, {"linux": "Paint/paint"}, "org.paint.Paint"
    )
    found = installed_commands(places)
    assert [each[-1] for each in found] == [str(on_path), str(second), str(steam), "org.paint.Paint"]
    assert found[-1][:2] == ("flatpak", "run")
    monkeypatch.setenv("PAINT", os.pathsep.join(["/mine/paint", "/other/paint"]))
    assert installed_commands(places) == [("/mine/paint",), ("/other/paint",)]
    monkeypatch.setenv("PAINT", "")
    assert installed_commands(places) == []


def test_survey_is_cached_until_file_changes(tmp_path, monkeypatch):
    monkeypatch.setattr(SYSTEM, "cache_folder", lambda: tmp_path / "cache")
    good, bad = executable(tmp_path / "good"), executable(tmp_path / "bad")
    asked = []

    def version(command):
        asked.append(command[0])
        if command[0] == str(bad):
            raise RuntimeError("a library is missing")
        return {"version": len(asked)}

    commands = [(str(good),), (str(tmp_path / "gone"),)]
    assert (
        survey_program("paint", commands, version)
        == survey_program("paint", commands, version)
        == [(commands[0], {"version": 1})]
    )
    good.write_text("#!/bin/sh\n# newer\n")
    assert survey_program("paint", commands, version) == [(commands[0], {"version": 2})]
    assert survey_program("paint", [(str(bad),)], version) == survey_program("paint", [(str(bad),)], version) == []
    assert asked == [str(good), str(good), str(bad), str(bad)]
