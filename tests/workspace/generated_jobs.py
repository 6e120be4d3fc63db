"""Generates folders and commands whose runs are independent, and gets their result from `sh` alone.

A command is a few operations on the run's own files. It reads shared files, and may append to a shared log. Half of its
paths are computed when it runs, as a program's would be, so that reading the command does not reveal them.
"""

import hashlib
import os
import random
import shlex
import shutil
import stat
import subprocess
from pathlib import Path
from typing import NamedTuple

NAMES = (
    "a{}.txt",
    "b c{}.txt",
    "it's{}.dat",
    "é$x{}.bin",
    "[*]{}",
    "UPPER{}.TXT",
    "in/deep{}.txt",
    ".hid{}",
    'q"{};.x',
)
SIZES = (0, 30, 30, 30, 5000, 300_000, 1_200_000)
OLD_NS = 1_700_000_000 * 10**9
LOG = "log"
TOOL = "#!/bin/sh\ntr a-m A-M\n"
"""`mytool`, which only the caller has."""


class Case(NamedTuple):
    seed: int
    command: str
    inputs: list[str]
    writes_outside: bool


class Outcome(NamedTuple):
    runs: list[tuple[int, str]]
    files: dict[str, object]


def work_folder(base: Path) -> Path:
    return base / "project" / "sub" / "work"


def build(seed: int, base: Path) -> Case:
    """Make the folders of a case below `base`, replacing what is there."""
    shutil.rmtree(base, ignore_errors=True)
    chance, work = random.Random(seed), work_folder(base)

    def write(path, size=None):
        file, size = work / path, chance.choice(SIZES) if size is None else size
        file.parent.mkdir(parents=True, exist_ok=True)
        line = f"{seed} {chance.getrandbits(64):x} needle\n".encode()
        file.write_bytes(line * (size // len(line)))
        os.utime(file, ns=(OLD_NS, OLD_NS))

    inputs = [chance.choice(NAMES).format(number) for number in range(1, chance.randint(2, 4) + 1)]
    for number, name in enumerate(inputs, 1):
        write(name)
        for folder in ("extra", ".state", f"tree{number}/inner"):
            write(f"{folder}/{number}.bin")
        if chance.random() < 0.5:
            write(f"optional/{number}.raw", 1_200_000)
    shared = ["ref/one.txt", "ref/two.txt", "ref/deep/three.txt", ".env", ".config/x/y", "../parent.conf"]
    for path in (*shared, "../../lib/code", "../.settings", "../../.repo/HEAD", "../../../absolute/data"):
        write(path, chance.choice(SIZES[1:]))
    for folder in ("out", "../results", "../../../absolute/archive"):
        (work / folder).mkdir()
    (work / "alias").symlink_to("ref/one.txt")
    (work / "data").symlink_to(chance.choice(["ref", "../../lib", base / "absolute"]))
    if chance.random() < 0.6:
        write(LOG, chance.choice([0, 60, 1_200_000]))
    if chance.random() < 0.2:
        (work / ".meshwitignore").write_text("ref/two.txt\noptional/\n")
    if chance.random() < 0.15:  # more than is copied at once
        for number in range(250):
            write(f"many/{number}.txt", 40)
        with (work / "huge.bin").open("wb") as huge:
            huge.truncate(40_000_000)
    return Case(seed, *_compose(chance, base, inputs))


def _compose(chance, base, inputs):
    def path(text):
        """A word for a path, in which `#` is the run's number."""
        parts = text.split("#")
        if chance.random() < 0.5:
            return "{#}".join(shlex.quote(part) if part else "" for part in parts)
        octal = ["".join(f"\\{byte:03o}" for byte in part.encode()) for part in parts]
        return "{#}".join(f"\"$(printf '{part}')\"" for part in octal)

    absolute = base / "absolute"
    shared = ["ref/one.txt", "ref/deep/three.txt", "ref/two.txt", ".env", ".config/x/y", "alias", "../parent.conf"]
    shared += ["../.settings", "../../lib/code", "../../.repo/HEAD", f"{absolute}/data", "extra/#.bin", ".state/#.bin"]
    reads = [
        lambda: f"cksum < {path(chance.choice(shared))}",
        lambda: f"cat {path(chance.choice(shared))} {{}} | cksum > {path('out/#.sum')}",
        lambda: f"grep -rl needle {path(chance.choice(['ref', 'tree#', '.config']))} | sort",
        lambda: f"find {path('ref')} {path('tree#')} -type f -size +1k | sort",
        lambda: f"ls {path('data/')} | grep -v archive",
        lambda: f"tar cf - {path('tree#')} | tar xOf - | cksum",
        lambda: f"test -e {path('optional/#.raw')} && echo present || echo absent",
        lambda: "cat {} | mytool 2>/dev/null | cksum",
        lambda: f"{path('mytool')} < {{}} > {path('out/#.tool')} || true",
        lambda: "readlink -f {} | tee out/{#}.where",
    ]
    writes = [
        lambda: f"echo run {{#}} >> {path(LOG)}",
        lambda: f"echo run {{#}} | tee -a {path(LOG)}",
        lambda: f"echo more >> {path(chance.choice(['extra/#.bin', '.state/#.bin']))}",
        lambda: f"cksum < {{}} > {path(chance.choice(['extra/#.bin', '.state/#.bin', '.new#']))}",
        lambda: f"sed -i s/needle/pin/ {path('extra/#.bin')}",
        lambda: f"mkdir -p {path('new/#/empty')} && cp {{}} {path('new/#/copy')}",
        lambda: f"ln -s {path('../ref/one.txt')} {path('out/#.link')}",
        lambda: f"ln {path('extra/#.bin')} {path('out/#.hard')}",
        lambda: f"chmod 600 {path('extra/#.bin')}",
        lambda: f"mv {path('extra/#.bin')} swap{{#}} && mv {{}} {path('extra/#.bin')} && mv swap{{#}} {{}}",
    ]
    endings = [
        lambda: f"mv {{}} {path('out/#.moved')}",
        lambda: "gzip -nf {}",
        lambda: "cat {} | mytool | gzip -n > {}.gz && rm {}",
        lambda: f"test -e {path('optional/#.raw')} || rm {{}}",
        lambda: f"rm -r {path('tree#')}",
        lambda: f"mv {path('tree#')} {path('out/tree#')}",
        lambda: f"rm -r {path('tree#')} && cp {{}} {path('tree#')}",
        lambda: f"rm {path('extra/#.bin')} && mkdir {path('extra/#.bin')} && cp {{}} {path('extra/#.bin/x')}",
        lambda: "exit $(({#} % 2))",
    ]
    outside = [
        lambda: f"mkdir -p {path('../../archive')} && mv {{}} {path('../../archive/#')}",
        lambda: f"mv {{}} {path('../results/#')}",
        lambda: f"cp {{}} {path('../copy#')}",
        lambda: f"mkdir -p {path(f'{absolute}/archive')} && mv {{}} {path(f'{absolute}/archive/#')}",
        lambda: 'mkdir -p "$HOME"/kept && mv {} "$HOME"/kept/{#}'.replace('"$HOME"', '"$(printenv HOME)"'),
    ]
    steps = [
        step() for step in chance.sample(reads, chance.randint(0, 2)) + chance.sample(writes, chance.randint(0, 2))
    ]
    writes_outside = chance.random() < 0.2
    steps.append(chance.choice(outside if writes_outside else endings + reads[:3])())
    steps.insert(0, ": {#}")  # without a replacement string, the input would be appended
    return "; ".join(steps), inputs, writes_outside


def run_with_sh(case: Case, base: Path, environment: dict[str, str]) -> Outcome:
    runs = []
    for number, name in enumerate(case.inputs, 1):
        line = case.command.replace("{#}", str(number)).replace("{}", shlex.quote(name))
        done = subprocess.run(
            ["sh", "-c", line], cwd=work_folder(base), env=environment, capture_output=True, text=True
        )
        runs.append((done.returncode, done.stdout))
    return Outcome(runs, describe(base))


def describe(base: Path) -> dict[str, object]:
    """Kind, mode, content and number of names of everything. The order of the log's lines does not count."""
    found: dict[str, object] = {}
    for parent, folders, files in os.walk(base):
        for name in (*folders, *files):
            file = Path(parent, name)
            status, path = file.lstat(), str(file.relative_to(base))
            if file.is_symlink():
                found[path] = "link", str(file.readlink())
            elif file.is_dir():
                found[path] = "folder", stat.S_IMODE(status.st_mode)
            else:
                is_old = status.st_mtime_ns == OLD_NS
                found[path] = "file", stat.S_IMODE(status.st_mode), digest(file), status.st_nlink, is_old
    return found


def digest(file: Path) -> str:
    data = file.read_bytes()
    return hashlib.sha1(b"".join(sorted(data.splitlines(keepends=True))) if file.name == LOG else data).hexdigest()


def contents(files: dict[str, object]) -> set[str]:
    return {entry[2] for entry in files.values() if entry[0] == "file"}
