"""Fails a test of the quick tier that starts a process, because processes are what makes tests slow."""

import sys

import pytest

MAIN_PATHS = "tests/mesh/test_on_loopback.py"
"""The one module of the quick tier that may start processes."""
EVENTS = {"subprocess.Popen", "_posixsubprocess.fork_exec", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"}
ADVICE = "Test the decision in its core, or add `@pytest.mark.processes` to the test or to the module's `pytestmark`."


class ProcessGuard:
    """A pytest plugin. It lets the process start, since the code under test could catch an error or wait forever."""

    def __init__(self) -> None:
        self._starts: list[str] = []
        sys.addaudithook(self._note)

    def _note(self, event: str, arguments: tuple[object, ...]) -> None:
        if event in EVENTS:
            self._starts.append(f"{event}{arguments[:2]}")

    def pytest_runtest_logstart(self) -> None:
        self._starts.clear()  # some libraries start programs when the collection imports them

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item: pytest.Item):
        report = yield
        if self._starts and not report.failed and not item.nodeid.startswith(MAIN_PATHS):
            report.outcome = "failed"
            report.longrepr = f"A quick test or its fixture has started a process: {self._starts[0]}\n{ADVICE}"
        self._starts.clear()
        return report
