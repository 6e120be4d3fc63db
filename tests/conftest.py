"""What holds for all tests."""

import atexit
import compileall
import ctypes
import faulthandler
import gc
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import FunctionType

import pytest
from hypothesis import HealthCheck, settings

from tests import accounts

pytest_plugins = ["pytester", "tests.portability", "tests.selection", "tests.skip_summary"]

HANG_S = 900
"""A test that takes longer ends its process with the stacks of all threads. Tests outside CI have no limit."""
_CLONE_NEWNS = 0x20000
_STDERR = pytest.StashKey[int]()


def pytest_configure(config: pytest.Config) -> None:
    settings.register_profile("seeded", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
    settings.load_profile("seeded")
    config.stash[_STDERR] = os.dup(2)  # tests have theirs captured
    _isolate_mounts()
    accounts.find_obstacle()  # starts a process once, which must not count against the first test


def _isolate_mounts() -> None:
    """Keep out the disks that other test processes mount. A command that sees other files than its peer avoids it."""
    if sys.platform == "linux" and os.geteuid() == 0 and ctypes.CDLL(None).unshare(_CLONE_NEWNS) == 0:
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def pytest_collection_finish() -> None:
    """Unload test modules until their turn, except those that others import from.

    An executor inspects all loaded modules of its caller. With hundreds, that takes seconds, and slows every call.
    """
    tests = {
        name: module
        for name, module in sys.modules.items()
        if name.rpartition(".")[2].startswith("test_") and Path(module.__file__).is_relative_to(Path(__file__).parent)
    }
    imported = {
        value.__module__
        for name, module in tests.items()
        for value in vars(module).values()
        if isinstance(value, type | FunctionType) and value.__module__ != name
    }
    for name in tests.keys() - imported:
        del sys.modules[name]
    gc.freeze()  # otherwise every full collection visits all test modules and their libraries


@pytest.fixture(scope="session", autouse=True)
def _ordinary_users(tmp_path_factory: pytest.TempPathFactory) -> None:
    accounts.temporary_folders.append(tmp_path_factory.getbasetemp())
    if not accounts.find_obstacle():
        compileall.compile_dir(accounts.ROOT / "meshwit", quiet=2)  # they cannot write bytecode there


@pytest.fixture
def overrides() -> dict[str, str]:
    """Return the variables that shells get: none, unless a decorator from `tests.accounts` replaces this fixture."""
    return {}


@pytest.fixture(scope="module", autouse=True)
def _loaded_module(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, request.module.__name__, request.module)
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if not any(map(item.get_closest_marker, ("very_long", "rare"))):
        faulthandler.dump_traceback_later(HANG_S, exit=True, file=item.config.stash[_STDERR])


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    pytest_runtest_setup(item)  # pytest stops the clock at a failure, also that of its own `faulthandler_timeout`


def pytest_runtest_logfinish() -> None:
    faulthandler.cancel_dump_traceback_later()


@pytest.fixture(autouse=True, scope="module")
def _close_shared_session() -> Iterator[None]:
    """The session that all executors of a process share keeps its first cache folder, which many tests replace."""
    yield
    session = sys.modules.get("meshwit.client.session")
    if session is not None and session._shared is not None:
        session._shared.close()
        session._reset_after_fork()


def pytest_sessionstart() -> None:
    """Processes that tests start end by signals, whatever shell started the tests, and do without Blender."""
    for name in list(os.environ):
        if name.startswith("MESHWIT_") and not name.startswith("MESHWIT_TEST_"):
            del os.environ[name]  # the developer's own settings
    os.environ["MESHWIT_BLENDER"] = ""  # each new device would start it once, to ask for its version
    for bus in ("SYSTEM", "SESSION"):  # busy peers would ask the desktop to stay awake
        os.environ[f"DBUS_{bus}_BUS_ADDRESS"] = f"unix:path={os.devnull}"
    os.environ["XDG_STATE_HOME"] = state = tempfile.mkdtemp(prefix="meshwit-tests-")  # for journals of changes
    atexit.register(shutil.rmtree, state, ignore_errors=True)
    # What is ignored stays so over exec: after `nohup`, or in the background of a script, no child would hear of it.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    for name in ("SIGHUP", "SIGQUIT"):
        if (number := getattr(signal, name, None)) and signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, lambda _number, _frame: None)  # children get the default, these tests go on
