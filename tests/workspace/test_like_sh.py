"""Generated jobs give the output and files of plain `sh`, on one device and on two that share nothing."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from meshwit.workspace.commits import undo
from meshwit.workspace.commits.job_reversal import undo_job
from tests.accounts import COPIES, NO_RECALL, PATH, pin_default_folders
from tests.mesh.devices import ROOT
from tests.netlab import require_netlab
from tests.programs.hosts import separate_hosts
from tests.released.releases import FOLDER, Release
from tests.workspace import generated_jobs as jobs

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("bash"), reason="needs GNU tools"),
]
long = pytest.mark.long


class Comparison:
    """Runs each case with `sh` and with meshwit, at the same path."""

    def __init__(self, folder, environment, popen=subprocess.Popen, *, here):
        self.base, self._here, self.devices = folder / "case", here, Counter()
        (tools := folder / "tools").mkdir()
        (tools / "mytool").write_text(jobs.TOOL)
        (tools / "mytool").chmod(0o755)
        self._environment = environment | {"PATH": f"{tools}:{PATH}", "HOME": f"{self.base}/home", "LC_ALL": "C.UTF-8"}
        self._driver = popen(
            [sys.executable, "-P", str(Path(__file__).with_name("job_driver.py"))],
            env=self._environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def close(self):
        self._driver.communicate(timeout=60)

    def find_faults(self, seed):
        """How meshwit's result differs, by kind: `lost`, `different` and `undo`."""
        case = jobs.build(seed, self.base)
        before, expected = jobs.describe(self.base), jobs.run_with_sh(case, self.base, self._environment)
        jobs.build(seed, self.base)
        # With a pause, the caller's device does not finish all runs before the other one gets any.
        command = case.command if self._here else f"sleep 0.1; {case.command}"
        job = {
            "folder": str(jobs.work_folder(self.base)),
            "command": command,
            "inputs": case.inputs,
            "here": self._here,
        }
        print(json.dumps(job), file=self._driver.stdin, flush=True)
        answer = json.loads(self._driver.stdout.readline())
        self.devices.update(row["device"] for row in answer["rows"])
        runs, files = [(row["exit_code"], row["stdout"]) for row in answer["rows"]], jobs.describe(self.base)
        faults, errors = {}, [row["stderr"] + row["error"] for row in answer["rows"]]
        if (runs, files) != expected:
            faults["different"] = _differences(expected.files, files), runs != expected.runs and (expected.runs, runs)
        for journal, _ in undo.list_jobs():
            undo_job([journal])
            undo.forget_job(journal)
        undone = jobs.describe(self.base)
        if lost := jobs.contents(before) & jobs.contents(expected.files) - jobs.contents(files) - jobs.contents(undone):
            faults["lost"] = [path for path, entry in before.items() if entry[0] == "file" and entry[2] in lost]
        if not (case.writes_outside or "in place" in " ".join(answer["notes"])) and undone != before:
            faults["undo"] = _differences(before, undone)
        return {
            kind: (seed, case.command, case.inputs, fault, answer["notes"], errors) for kind, fault in faults.items()
        }


def _differences(expected, found):
    paths = (path for path in expected.keys() | found.keys() if expected.get(path) != found.get(path))
    return {path: (expected.get(path), found.get(path)) for path in sorted(paths)}


@contextlib.contextmanager
def one_device(folder, monkeypatch, code=ROOT):
    monkeypatch.setenv("MESHWIT_HOME", str(folder / "home"))
    variables = {"XDG_CACHE_HOME": str(folder / "cache"), "PYTHONPATH": str(code), **COPIES}
    with contextlib.closing(Comparison(folder, os.environ | variables, here=True)) as comparison:
        yield comparison


def check(comparison, seeds, allowed=lambda kind, case: False):
    faults = [(kind, *case) for seed in seeds for kind, case in comparison.find_faults(seed).items()]
    print(f"{len(seeds)} cases; {dict(Counter(fault[0] for fault in faults))}; runs: {dict(comparison.devices)}")
    unexpected = [repr(fault) for fault in faults if not allowed(fault[0], fault[2])]
    assert not unexpected, "\n".join(unexpected)


@pytest.mark.parametrize(
    "seeds", [range(20), pytest.param(range(1000), marks=pytest.mark.very_long)], ids=["few", "all"]
)
def test_one_device_equals_sh(tmp_path, monkeypatch, seeds):
    with one_device(tmp_path, monkeypatch) as comparison:
        check(comparison, seeds)


def names_unseen_absolute_path(kind, command):
    """A copy cannot notice that a program reads an absolute path of its own device, and tolerates its absence."""
    return kind == "different" and "$(printf '\\057" in command


@long
@pytest.mark.parametrize(
    "seeds", [range(1000, 1025), pytest.param(range(1000), marks=pytest.mark.very_long)], ids=["few", "all"]
)
@pytest.mark.main_path
def test_two_hosts_lose_nothing(monkeypatch, seeds):
    require_netlab()
    with separate_hosts(variables=COPIES if len(seeds) == 1000 else COPIES | NO_RECALL) as (folder, (caller, _)):
        caller.variables |= pin_default_folders(caller.user_home)
        monkeypatch.setenv("XDG_STATE_HOME", caller.variables["XDG_STATE_HOME"])
        with contextlib.closing(Comparison(folder, caller.environment, caller.popen, here=False)) as comparison:
            check(comparison, seeds, names_unseen_absolute_path)
        assert comparison.devices["d1"] > len(seeds) / 10


@long
def test_the_comparison_finds_the_losses_of_016adeb(tmp_path, monkeypatch):
    with one_device(tmp_path, monkeypatch, Release(FOLDER / "016adeb").unpack(tmp_path / "code")) as comparison:
        kinds = Counter(kind for seed in range(100) for kind in comparison.find_faults(seed))
    print(dict(kinds))
    assert kinds["lost"] and kinds["different"]
