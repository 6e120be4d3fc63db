"""Compares generated jobs with a plain loop, on the caller's system and with any release of meshwit.

It reads one request per line as JSON, with the name and arguments of a method of `Comparison`, and prints the result.
"""

import faulthandler
import hashlib
import json
import logging
import os
import subprocess
import sys
from datetime import datetime, timedelta
from pathlib import Path

import meshwit
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.job_reversal import undo_job
from tests.systems import generated_jobs as jobs

PATIENCE_S = 600
START_DELAY_S = 30
"""A detached job does its work after this time, in which its caller is switched off."""


def run_tool(action, path, out):
    return subprocess.run(
        [sys.executable, "tool.py", action, path, out], capture_output=True, check=True
    ).stdout.decode()


def decode(data):
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("cp1252")


def write(path, data):
    Path(path).write_bytes(data)
    return path


PLAIN_FUNCTIONS = {
    "read": lambda path: Path(path).read_bytes(),
    "digest": lambda path: hashlib.sha256(Path(path).read_bytes()).hexdigest(),
    "decode": decode,
    "write": write,
    "run": run_tool,
}


def name_outputs(path):
    return f"out/{Path(path).stem}"


def load(case):
    """The names of a case's module, as if it were the main file."""
    names = {"__name__": "__main__"}
    exec(compile(case.source, "main.py", "exec"), names)
    return names


def run_loop(case):
    if case.kind == "each":
        return [run_tool(case.source, path, name_outputs(path)) for path in case.inputs]
    if case.kind == "script":
        return [eval(case.step.python, PLAIN_FUNCTIONS | {"path": p, "out": name_outputs(p)}) for p in case.inputs]
    names = load(case)
    return list(map(names["work"], names["ITEMS"]))


def write_script(case, *lines):
    step = case.step.script.replace("OUT", '"out/" + Files.Stem(path)')
    loop = f'Grid.ForEach(path in Files.Glob("data/*.[cC][sS][vV]")) => {step}'
    return "\n".join(("Job:Main()", "{", *lines, f"Return({loop});", "}"))


def write_command(case):
    return f"python tool.py {case.source} {{}} out/{{/.}}"


def run_on_mesh(case, name, **options):
    """The results, with an exception for each task that has failed."""
    if case.kind == "each":
        rows = meshwit.each(write_command(case), case.inputs, **options)
        return [row["stdout"] if row["exit_code"] == 0 else OSError(row["error"] + row["stderr"]) for row in rows]
    if case.kind == "script":
        outcome = meshwit.run(write_script(case), **options)
        return outcome.returned[0] if outcome.state == "completed" else [OSError(outcome.error)] * len(case.inputs)
    names = load(case)
    if case.kind == "map":
        try:
            return list(meshwit.map(names["work"], names["ITEMS"], name=name, **options))
        except Exception as error:
            return [error] * len(names["ITEMS"])
    with meshwit.Executor(**options) as executor:
        futures = [executor.submit(names["work"], item) for item in names["ITEMS"]]
        return [future.exception(PATIENCE_S) or future.result() for future in futures]


def find_differences(expected, found):
    paths = (path for path in expected.keys() | found.keys() if expected.get(path) != found.get(path))
    return {path: (expected.get(path), found.get(path)) for path in sorted(paths)}


class Comparison(logging.Handler):
    """Runs cases in new folders below this one."""

    def __init__(self):
        super().__init__()
        self._base, self._notes, self._count = Path.cwd(), [], 0
        logging.getLogger("meshwit").addHandler(self)

    def emit(self, record):
        self._notes.append(record.getMessage())

    def compare(self, seed, is_shared):
        """Offer all tasks of a case to the other device alone.

        If it cannot complete them, or if the case `is_shared`, the job is run again with the default placement.
        """
        self._expect(seed, pause_s=0.1)
        results = run_on_mesh(self._build(), self._folder.name, requires="not home")
        failed = [repr(each) for each in results if isinstance(each, Exception)]
        faults = self._check_undo() if failed else self._check(results) + self._check_undo()
        if failed or is_shared:
            faults += self._check(run_on_mesh(self._build(), self._folder.name))
            faults += self._check_undo()
        return {"kind": self._case.kind, "offered": len(results), "failed": failed, "faults": faults}

    def detach(self, seed, kind):
        """Submit a case that can end while this device is off. Returns the job's id once its files are sent."""
        self._expect(seed, kind=kind, pause_s=0)
        case, start = self._build(), datetime.now() + timedelta(seconds=START_DELAY_S)
        if kind == "script":
            script = write_script(case, f"Pause({START_DELAY_S * 1000});").encode()
            command = [sys.executable, "-m", "meshwit", "run", "-", "--detach"]
            self._handle = meshwit.attach(subprocess.check_output(command, input=script).decode().strip())
        elif kind == "map":
            names = load(case)
            self._handle = meshwit.map(names["work"], names["ITEMS"], name=self._folder.name, at=start)
        else:
            self._handle = meshwit.each(write_command(case), case.inputs, at=start)
        return self._handle.id

    def compare_delivered(self):
        """Check the detached case, whose files have been delivered."""
        if self._case.kind == "script":
            results = meshwit.attach(self._handle.id).result().returned[0]
        elif self._case.kind == "map":
            results = meshwit.fetch(self._folder.name)
        else:
            results = [row["stdout"] for row in self._handle.result()]
        faults = self._check(results)
        return faults + [fault for fault in self._check_undo() if self._case.kind != "map"]

    def _expect(self, seed, **settings):
        self._seed, self._settings = seed, settings
        self._expected = run_loop(self._build(pause_s=0)), jobs.describe(self._folder)

    def _build(self, **settings):
        os.chdir(self._base)
        self._count += 1
        self._folder = self._base / f"case-{os.getpid()}-{self._count}"
        for large in self._base.glob("case-*/groß/*.bin"):
            large.unlink()
        self._case = jobs.build(self._seed, self._folder, **self._settings | settings)
        self._before = jobs.describe(self._folder)
        self._notes.clear()
        os.chdir(self._folder)
        return self._case

    def _check(self, results):
        values, files = self._expected
        wrong = [(value, result) for value, result in zip(values, results, strict=False) if value != result]
        if wrong or len(values) != len(results):
            return [self._report("results", wrong[:1] or (values, results))]
        differences = find_differences(files, jobs.describe(self._folder))
        return [self._report("files", differences)] if differences else []

    def _check_undo(self):
        has_subprocesses = False
        for journal, _ in undo.list_jobs():
            has_subprocesses |= journal.is_partial and self._case.kind in ("calls", "map")
            undo_job([journal])
            undo.forget_job(journal)
        # The tool's backups are not named in its command, so `undo` only warns of them if a local call has started it.
        for backup in self._folder.glob("out/*.sub.old") if has_subprocesses else ():
            backup.unlink()
        differences = find_differences(self._before, jobs.describe(self._folder))
        return [self._report("undo", differences)] if differences else []

    def _report(self, what, differences):
        case = self._case
        job = case.step.script if case.kind == "script" else case.source.removeprefix(jobs.IMPORTS)
        return f"{what} of seed {self._seed}, {case.kind}: {differences}\n{job}\n{self._notes}"


def main():
    comparison = Comparison()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        faulthandler.dump_traceback_later(PATIENCE_S / 2)
        print(json.dumps(getattr(comparison, method)(*arguments)), flush=True)
        faulthandler.cancel_dump_traceback_later()


if __name__ == "__main__":
    main()
