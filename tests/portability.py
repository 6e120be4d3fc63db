"""A pytest plugin that lets tests written on Linux run on other systems, or skip with the reason.

It changes only what test code does. The product keeps the defaults of the system, so that its own mistakes still fail.
"""

import ctypes
import functools
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
IS_WINDOWS = sys.platform == "win32"
IS_WINE = IS_WINDOWS and hasattr(ctypes.windll.ntdll, "wine_get_version")
WINDOWS_CACHE = "WIN_PD_OVERRIDE_LOCAL_APPDATA"
"""What platformdirs reads on Windows instead of `XDG_CACHE_HOME`."""


def needs_posix(facility: str) -> pytest.MarkDecorator:
    """Skip a test on Windows."""
    return pytest.mark.skipif(IS_WINDOWS, reason=f"Windows has no {facility}")


def needs_linux(facility: str) -> pytest.MarkDecorator:
    """Skip a test on all systems but Linux."""
    return pytest.mark.skipif(sys.platform != "linux", reason=f"only Linux has {facility}")


def find_program(name: str) -> str:
    """Return the path of a program, or skip the test."""
    return shutil.which(name) or pytest.skip(f"{name} is not installed")


def require_programs(*names: str) -> None:
    """Skip the test unless these programs are installed."""
    for name in names:
        find_program(name)


def require_mitsuba() -> None:
    """Skip a test, or the module that is being imported, unless the renderer and its system library are installed."""
    if sys.platform == "linux":
        try:
            ctypes.CDLL("libatomic.so.1")
        except OSError:
            pytest.skip("the renderer needs libatomic1", allow_module_level=True)
    pytest.importorskip("mitsuba")


needs_trio = pytest.mark.skipif(IS_WINE, reason="Wine lacks the socket provider calls that trio needs")


def pytest_configure() -> None:
    if not IS_WINDOWS:
        return
    Path.write_text = _with_defaults(Path.write_text, 2, encoding="utf-8", newline="\n")
    Path.read_text = _with_defaults(Path.read_text, 1, encoding="utf-8")
    os.environ["PYTHONIOENCODING"] = "utf-8"
    subprocess.Popen.__init__ = _portable_popen(subprocess.Popen.__init__)
    pytest.MonkeyPatch.setenv = _portable_setenv(pytest.MonkeyPatch.setenv)
    if not _can_make_symlinks():
        Path.symlink_to = _skipping(Path.symlink_to, "this account cannot create symbolic links")
        os.symlink = _skipping(os.symlink, "this account cannot create symbolic links")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """Skip a test whose own code uses a function or signal that this system lacks, such as `os.mkfifo`."""
    try:
        return (yield)
    except AttributeError as error:
        place = pytest.ExceptionInfo.from_exception(error).traceback[-1].path
        if sys.platform != "linux" and any(error.obj is each for each in (os, signal, socket)) and _is_test(place):
            pytest.skip(f"this system has no {error.obj.__name__}.{error.name}")
        raise


pytest_runtest_setup = pytest_runtest_call


def _is_test(file: str | Path) -> bool:
    return Path(file).is_relative_to(TESTS)


def _is_called_by_test() -> bool:
    frame = sys._getframe(2)
    while frame.f_globals.get("__name__") == "subprocess":
        frame = frame.f_back
    return _is_test(frame.f_code.co_filename)


def _with_defaults(function, required: int, **defaults):
    @functools.wraps(function)
    def call(*arguments, **options):
        applies = len(arguments) == required and _is_called_by_test()
        return function(*arguments, **(defaults | options if applies else options))

    return call


def _portable_popen(function):
    @functools.wraps(function)
    def call(*arguments, **options):
        if _is_called_by_test():
            if options.get("text"):
                options.setdefault("encoding", "utf-8")
            if cache := (options.get("env") or {}).get("XDG_CACHE_HOME"):
                options["env"] = {**options["env"], WINDOWS_CACHE: cache}
        return function(*arguments, **options)

    return call


def _portable_setenv(function):
    @functools.wraps(function)
    def call(patch, name, value, prepend=None):
        function(patch, name, value, prepend)
        if name == "XDG_CACHE_HOME":
            function(patch, WINDOWS_CACHE, value)

    return call


def _skipping(function, reason: str):
    @functools.wraps(function)
    def call(*arguments, **options):
        if _is_called_by_test():
            pytest.skip(reason)
        return function(*arguments, **options)

    return call


def _can_make_symlinks() -> bool:
    with tempfile.TemporaryDirectory() as folder:
        try:
            Path(folder, "link").symlink_to("target")
        except OSError:
            return False
        return Path(folder, "link").is_symlink()  # Wine reports success, and creates nothing
