"""The stored version and features of a Blender follow updates that leave the file of its command unchanged."""

import json
import sys

import pytest

from meshwit.plugins.blender import installations as blenders
from meshwit.plugins.programs.surveys import survey_program

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform == "win32", reason="needs scripts and links as commands"),
]

LAUNCHER = """
import json, sys
version, graphics = json.load(open(__file__ + ".json"))
if "--version" in sys.argv:
    sys.exit(print("Blender", version, "LTS"))
answers = {"survey.survey": {"version": version, "features": []}, "engines.probe": ["", graphics]}
for line in sys.stdin:
    print("\\x1e" + json.dumps(["value", answers[json.loads(line)[0]]]), flush=True)
"""


@pytest.fixture(autouse=True)
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.setattr("platformdirs.user_cache_dir", lambda *_, **__: str(tmp_path / "cache"))


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Sets the version and the graphics device of an imitated Blender behind a wrapper script."""
    launcher = tmp_path / "blender"
    launcher.write_text(f"#!{sys.executable}{LAUNCHER}")
    launcher.chmod(0o755)
    monkeypatch.setenv("MESHWIT_BLENDER", str(launcher))
    yield lambda version, graphics="NVIDIA": (tmp_path / "blender.json").write_text(json.dumps([version, graphics]))
    blenders.close_blender()


def capabilities_after_restart():
    blenders._blenders.cache_clear()
    return blenders.blender_capabilities()


def test_an_update_behind_a_wrapper_is_noticed(install):
    for version in ("4.5.3", "5.0.1"):
        install(version)
        assert capabilities_after_restart()["blender"] == version


def test_a_started_blender_corrects_the_stored_version(install):
    install("4.5.3")
    capabilities_after_restart()
    install("5.0.1")
    with pytest.raises(RuntimeError, match=r"Blender 4\.5\.3 was replaced by 5\.0\.1"):
        blenders.call_blender(None, "engines.probe")
    assert blenders.blender_capabilities()["blender"] == "5.0.1"


def test_opengl_is_rechecked_after_driver_install(install, tmp_path, monkeypatch):
    monkeypatch.setattr(blenders, "_DRIVER_FILES", [tmp_path / "driver"])
    install("4.5.3", "SOFTWARE")
    assert "blender.4.5.eevee" not in capabilities_after_restart()
    install("4.5.3")
    (tmp_path / "driver").touch()
    assert "blender.4.5.eevee" in capabilities_after_restart()


def test_a_snap_is_surveyed_once_per_revision(tmp_path):
    command, current = tmp_path / "bin" / "blender", tmp_path / "blender" / "current"
    command.parent.mkdir()
    (tmp_path / "snap").touch()
    command.symlink_to(tmp_path / "snap")
    asked = []
    for revision in ("71", "71", "72"):
        current.with_name(revision).mkdir(parents=True, exist_ok=True)
        current.unlink(missing_ok=True)
        current.symlink_to(revision)
        survey_program("blender", [(str(command),)], lambda _: asked.append(current.resolve().name))
    assert asked == ["71", "72"]
