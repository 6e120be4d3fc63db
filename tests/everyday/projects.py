"""Runs the project of one tool with meshwit and with a plain loop."""

import contextlib
import importlib.util
import json
import re
import shlex
import shutil
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest

GIT = "git -c user.name=test -c user.email=test@localhost"


class JobResult(NamedTuple):
    output: str
    files: dict[str, bytes]
    devices: Counter
    repeats: int = 0
    messages: str = ""


class Project:
    """A Git repository with inputs in `in/`. On the branch `other`, every source has another content."""

    def __init__(self, desk, name, tool, count):
        for need in tool.needs.split():
            package = need.removeprefix("import:")
            if not (shutil.which(need) if package == need else importlib.util.find_spec(package)):
                pytest.skip(f"needs {package}")
        self.tool, self.shell = tool, desk.shell(name)
        self.shell(f"set -e; mkdir in out; touch out/.keep; git init -qb other\n{tool.setup}")
        self.shell("printf '%s\\n' node_modules build __pycache__ .hypothesis > .gitignore")
        self.commit(f"v=1; n=1\n{tool.script}\n{tool.item}")
        self.commit(f"git checkout -qb main; v=2\n{tool.script}")
        self.add_inputs(1, count)

    def commit(self, edit):
        self.shell(f"set -e; {edit}\ngit add -A; {GIT} commit -qm edit")

    def add_inputs(self, first, last):
        self.commit(f"v=2; for n in $(seq {first} {last}); do\n{self.tool.item}\ndone")
        if not self.tool.command:
            self.shell("cmake -B build")

    @contextlib.contextmanager
    def other_programs(self):
        if not self.tool.beside:
            yield
            return
        process = self.shell.start(f"exec {self.tool.beside}")
        try:
            assert process.stdout.readline() == "up\n"
            yield
        finally:
            process.terminate()
            self.shell.finish(process, None)

    def run_locally(self):
        if not self.tool.command:
            self.shell("make -C build")
            return self._conclude("", Counter())
        inputs = sorted(Path("in", file.name) for file in self.shell.folder.glob("in/*.*") if file.is_file())
        template = self.tool.command
        lines = (template.replace("{}", str(x)).replace("{/}", x.name).replace("{/.}", x.stem) for x in inputs)
        return self._conclude(self.shell("set -e; " + "\n".join(lines)).stdout, Counter())

    def run(self, options="", before=":"):
        if self.tool.command:
            done = self.shell(f"{before}; meshwit each -k --json {options} {shlex.quote(self.tool.command)} ::: in/*.*")
            rows = list(map(json.loads, done.stdout.splitlines()))
            output, devices = "".join(row["stdout"] for row in rows), Counter(row["device"] for row in rows)
            repeat = r"(\d+) attempts? .* had to be repeated"
        else:
            done = self.shell(f"{before}; meshwit make -j {options} -C build")
            shares = re.findall(r"(\d+) on (\w+)", re.search(r"commands? in .*", done.stderr)[0])
            output, devices = "", Counter({name: int(count) for count, name in shares})
            repeat = r"(\d+) came back"
        repeats = re.findall(repeat, explained := self.shell.explain())
        messages = "\n".join([*(line for line in done.stderr.splitlines() if line.startswith("meshwit")), explained])
        return self._conclude(output, devices)._replace(repeats=sum(map(int, repeats)), messages=messages)

    def _conclude(self, output, devices):
        """Collect the outputs, and delete them. The tools' own caches stay."""
        names = self.shell("git ls-files --modified --others --exclude-standard").stdout.split()
        files = {name: (self.shell.folder / name).read_bytes() for name in names}
        self.shell("git checkout -q . && git clean -fdq" + ("" if self.tool.command else " && make -C build clean"))
        return JobResult(re.sub(self.tool.varying, "", output), files, devices)
