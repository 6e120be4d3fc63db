"""What a worker process makes of a step's program."""

import importlib
import os
import sys
import tempfile
from pathlib import Path

import pytest

from meshwit.lang import compiled_script as ir
from meshwit.lang.runtime.task_packing import pack
from meshwit.peer.exec import task_loader
from meshwit.plugins import Context, Controller, String, activity
from meshwit.plugins.registry import Registry
from meshwit.plugins.variables import Variables
from meshwit.pycall.folder_queries import locate


class Folders(Controller):
    """Tells what it may use."""

    @activity
    def Within(self, context: Context, path: String) -> String:
        """The path, if it is allowed."""
        return str(context.inside_roots(path))


@pytest.fixture
def program_of(tmp_path, monkeypatch):
    """A worker process that allows the folder `own`, and programs of steps that may use others."""
    monkeypatch.setattr(task_loader, "_workshop", None)
    setup = {
        "blobs": str(tmp_path / "blobs"),
        "roots": [str(tmp_path / "own")],
        "scratch": str(tmp_path / "scratch"),
        "tags": {},
    }
    task_loader.make_codec(setup)
    registry = Registry([Variables(), Folders()])
    item = ir.Load(0, 0, 0, "String", "", False, (0, 0))
    task = ir.Invoke(registry.offer.activities["Folders.Within"], 0, (item,), "String", 0, (0, 0))
    controllers = [registry.owners["type String"], f"{__name__}:Folders"]
    return lambda **more: {"controllers": controllers, "task": pack(task), "captured": [], **more}


def test_each_step_has_its_own_roots(program_of, tmp_path):
    usual, granted, nothing = (
        task_loader.load(program_of(**more)) for more in ({}, {"roots": [str(tmp_path / "granted")]}, {"roots": []})
    )
    assert Path(usual("file")) == tmp_path.resolve() / "own" / "file"
    assert Path(granted("file")) == tmp_path.resolve() / "granted" / "file"
    with pytest.raises(PermissionError):
        granted(str(tmp_path / "own" / "file"))
    with pytest.raises(PermissionError, match="allows no folder"):
        nothing("file")
    assert Path(usual("file")).parent.name == "own"  # still, though other steps were loaded after it


def test_version_check_ignores_earlier_controllers(program_of, tmp_path, monkeypatch):
    packages = tmp_path / "site-packages"
    packages.mkdir()
    (packages / "gauges.py").write_text(
        "__version__ = '1.4'\nfrom meshwit.plugins import Controller\nclass Gauges(Controller): pass\n"
    )
    (packages / "ruler.py").write_text("__version__ = '2.0'\n")
    monkeypatch.setattr(sys, "path", [str(packages), *sys.path])
    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.chdir(tmp_path)
    calling = {
        "folder": "",
        "modules": [],
        "environment": {},
        "settings": b"",
        "calls": b"",
        "initializer": b"",
        "tenant": "a program",
        "temporary_identity": locate(tempfile.gettempdir()).identity,
        "packages": {"gauges": "1.2", "ruler": "1.0"},
    }

    earlier = program_of()
    task_loader.load({**earlier, "controllers": [*earlier["controllers"], "gauges:Gauges"]})
    function = task_loader.load(program_of(calling=calling))
    assert function("file") == str(tmp_path / "own" / "file")
    importlib.import_module("ruler")
    with pytest.raises(ValueError, match=r"has ruler 2\.0, not 1\.0"):
        function("file")
