"""The environment of `bpy`, built by the real uv from an index with a small package of that name."""

import os
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from meshwit.client.jobs.compiling import compile_or_raise
from meshwit.client.jobs.script_sources import read_source
from meshwit.client.render.package_setup import EXTRA_MODULE, set_up_blender, set_up_blender_for
from meshwit.environments.descriptions import THIS_PYTHON
from meshwit.plugins.blender import installations, package_environment
from meshwit.plugins.blender.package_environment import VERSION, build_environment, find_environment
from meshwit.plugins.programs.locations import ProgramLocations
from tests.environments.packages import publish

pytestmark = pytest.mark.processes


@pytest.fixture(autouse=True)
def device(tmp_path, monkeypatch):
    """An installation of its own, on a device without Blender."""
    get_path = sysconfig.get_path
    monkeypatch.setattr(sysconfig, "get_path", lambda name: str(tmp_path / "env") if name == "data" else get_path(name))
    monkeypatch.setattr(package_environment, "PYTHON", THIS_PYTHON)
    monkeypatch.setattr(installations, "PLACES", ProgramLocations("test-blender", "MESHWIT_BLENDER"))
    monkeypatch.delenv("MESHWIT_BLENDER")
    monkeypatch.setenv("MESHWIT_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("UV_DEFAULT_INDEX", (tmp_path / "index").as_uri())
    monkeypatch.setenv("UV_PYTHON_DOWNLOADS", "never")
    monkeypatch.setenv("PATH", os.pathsep.join([str(tmp_path), os.path.dirname(sys._base_executable)]))
    publish(tmp_path / "index", "bpy", f"{VERSION}.0", code="raise ImportError('libX11.so.6')")
    installations._blenders.cache_clear()
    yield
    installations._blenders.cache_clear()


@pytest.fixture
def extra(tmp_path, monkeypatch):
    (tmp_path / f"{EXTRA_MODULE}.py").touch()
    monkeypatch.syspath_prepend(tmp_path)


def test_nothing_is_downloaded_without_the_extra(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, EXTRA_MODULE, None)
    set_up_blender()
    assert not (tmp_path / "env").exists()


def test_nothing_is_downloaded_if_rendering_is_off(tmp_path, monkeypatch, extra):
    monkeypatch.setenv("MESHWIT_BLENDER", "")
    set_up_blender()
    assert not (tmp_path / "env").exists()


def test_an_installed_blender_wins(tmp_path, extra):
    (tmp_path / ("test-blender.exe" if sys.platform == "win32" else "test-blender")).touch(0o755)
    set_up_blender()
    assert not (tmp_path / "env").exists()


def test_the_extra_installs_the_package_and_says_if_it_cannot_start(tmp_path, extra, capsys):
    set_up_blender()
    [(python, module)] = installations.commands()
    assert Path(module).is_relative_to(tmp_path / "env")
    assert python in capsys.readouterr().err


@pytest.mark.parametrize(("call", "is_built"), [("Render.BlenderVersion()", True), ('Text.Upper("a")', False)])
def test_a_script_installs_the_package_only_if_it_renders(tmp_path, extra, call, is_built):
    (file := tmp_path / "a.wit").write_text(f"Job:A() {{ String:found = {call}; }}")
    set_up_blender_for(compile_or_raise(read_source(str(file))), "A")
    assert bool(find_environment()) == is_built


def test_concurrent_builds_download_once():
    reports = []
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(build_environment, [reports.append] * 3))
    assert sum(each.startswith("installing") for each in reports) == 1
    assert find_environment()


def test_a_failed_build_leaves_nothing_and_says_what_to_do(tmp_path, monkeypatch, extra, capsys):
    monkeypatch.setattr(package_environment, "PYTHON", "3.99")
    set_up_blender()
    assert "Python 3.99 on the PATH" in capsys.readouterr().err
    monkeypatch.setattr(package_environment, "PYTHON", THIS_PYTHON)
    monkeypatch.setattr(package_environment, "VERSION", "0.1")
    set_up_blender()
    assert "cannot render" in capsys.readouterr().err
    assert os.listdir(tmp_path / "env/share/meshwit/bpy") == ["lock"]


def test_an_interrupted_build_is_replaced():
    build_environment(print)
    folder = Path(find_environment().folder)
    (folder / "meshwit-bpy.json").rename(folder / "leftover")
    assert installations.commands() == []
    build_environment(print)
    assert find_environment() and not (folder / "leftover").exists()


def test_the_cache_serves_an_installation_that_cannot_be_written(tmp_path):
    (tmp_path / "env").touch()
    build_environment(print)
    assert Path(find_environment().folder).is_relative_to(tmp_path / "cache")
