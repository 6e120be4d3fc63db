"""Compares generated jobs with running their tasks one at a time: `python -m ... FOLDER FIRST STOP [here]`.

Seeds take turns: two give independent runs, one dependent runs, and one Python calls. Dependent runs must agree with
some order. It prints a report in JSON.
"""

import contextlib
import functools
import itertools
import json
import logging
import os
import re
import shlex
import shutil
import sqlite3
import subprocess
import sys
from collections import Counter
from pathlib import Path

import meshwit
from tests.file_view import generated_work as work
from tests.workspace import generated_jobs as jobs


class Notes(logging.Handler):
    def __init__(self):
        super().__init__()
        self.lines = []

    def emit(self, record):
        self.lines.append(record.getMessage())


def describe(base):
    """A database is compared by its rows."""
    files = jobs.describe(base)
    if (file := jobs.work_folder(base) / "state.db").exists():
        with contextlib.closing(sqlite3.connect(file)) as database:
            files[str(file.relative_to(base))] = sorted(map(str, database.execute("select * from t")))
    return files


def run_in_order(command, order, base):
    runs = {}
    for number, name in order:
        line = command.replace("{#}", str(number)).replace("{}", shlex.quote(name))
        done = subprocess.run(["sh", "-c", line], cwd=jobs.work_folder(base), capture_output=True, text=True)
        runs[number] = done.returncode, done.stdout
    return [runs[number] for number in sorted(runs)], describe(base)


def differ(expected, found):
    paths = (path for path in expected[1].keys() | found[1].keys() if expected[1].get(path) != found[1].get(path))
    files = {path: (expected[1].get(path), found[1].get(path)) for path in sorted(paths)}
    return files, expected[0] != found[0] and (expected[0], found[0])


class Comparison:
    def __init__(self, folder, *, here):
        self.counts, self.faults = Counter(), []
        self._folder, self._here, self._notes = folder, here, Notes()
        self._executor = meshwit.Executor(here=here)
        if not here:  # the calls are too short to wait for the other device's first view
            self._executor.options(requires="not home").submit(int).result()
        logging.getLogger("meshwit").addHandler(self._notes)
        (tools := folder / "tools").mkdir()
        (tools / "mytool").write_text(jobs.TOOL)
        (tools / "mytool").chmod(0o755)
        os.environ.update(PATH=f"{tools}:{os.environ['PATH']}", LC_ALL="C.UTF-8", HOME=str(folder / "case" / "home"))

    def check(self, seed):
        self._notes.lines.clear()
        kind = ("independent", "dependent", "independent", "calls")[seed % 4]
        self.counts[f"{kind} cases"] += 1
        if fault := self._check_calls(seed) if kind == "calls" else self._check_runs(seed, kind):
            self.faults.append(repr((seed, *fault, self._notes.lines)))

    def _check_runs(self, seed, kind):
        case = jobs.build(seed, base := self._folder / "case")
        command = case.command if kind == "independent" else work.compose_dependent(seed)
        with contextlib.chdir(jobs.work_folder(base)):
            # With a pause, the caller's device does not finish all runs before the other one gets any.
            rows = meshwit.each(command if self._here else f"sleep 0.1; {command}", case.inputs, here=self._here)
        found = [(row["exit_code"], row["stdout"]) for row in rows], describe(base)
        self.counts.update(f"{kind} runs on {row['device']}" for row in rows)
        self.counts[f"{kind} runs"] += len(rows)
        explained = subprocess.run([sys.executable, "-m", "meshwit", "explain"], capture_output=True, text=True).stdout
        for count, reason in re.findall(r"(?m)^(\d+) attempts? (.*), and had", explained):
            self.counts[f"{kind} repeats"] += int(count)
            self.counts[f"{kind} repeats: {reason}"] += int(count)
        orders, differences = itertools.permutations(enumerate(case.inputs, 1)), []
        for order in orders if kind == "dependent" else [next(orders)]:
            jobs.build(seed, base)
            if (expected := run_in_order(command, order, base)) == found:
                return None
            differences.append(differ(expected, found))
        return command, min(differences, key=lambda one: len(repr(one))), [row["stderr"] + row["error"] for row in rows]

    def _check_calls(self, seed):
        base, steps = self._folder / f"calls{seed}", work.compose_call(seed)
        inputs = list(enumerate(jobs.build(seed, base).inputs, 1))
        with contextlib.chdir(jobs.work_folder(base)):
            expected = [work.perform(steps, *given)[0] for given in inputs], describe(base)
        jobs.build(seed, base)
        with contextlib.chdir(jobs.work_folder(base)):
            perform = functools.partial(work.perform, steps, pause_s=0.1)
            try:
                results = list(self._executor.map(perform, *zip(*inputs, strict=True)))
            except Exception as reason:
                return steps, repr(reason)
        self.counts.update(f"calls in {place}" for _, place in results)
        found = [result for result, _ in results], describe(base)
        shutil.rmtree(base)
        return None if found == expected else (steps, differ(expected, found))

    def close(self):
        self._executor.shutdown()


def main():
    folder, first, stop, *here = sys.argv[1:]
    with contextlib.closing(Comparison(Path(folder), here=bool(here))) as comparison:
        for seed in range(int(first), int(stop)):
            comparison.check(seed)
    print(json.dumps({"counts": dict(sorted(comparison.counts.items())), "faults": comparison.faults}))


if __name__ == "__main__":
    main()
