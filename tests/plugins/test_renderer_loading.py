"""A renderer that cannot load says why."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.processes

MITSUBA = """
try:
    raise ImportError("libatomic.so.1: cannot open shared object file")
except ImportError:
    undefined_name
"""
"""This stand-in fails as Dr.Jit does on a minimal Debian."""


def test_missing_system_library_is_named(tmp_path):
    (tmp_path / "mitsuba.py").write_text(MITSUBA)
    command = [sys.executable, "-c", "from meshwit.plugins.renderer import scene; scene.probe()"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    message = done.stderr.splitlines()[-1]
    assert "libatomic.so.1" in message and "package libatomic1" in message
