"""Counts the words of many small files, against `multiprocessing.Pool`: `python -m benchmarks.word_count`.

Whole commands are timed, and their results compared. Each file has 200 words from a vocabulary of 5,000, with Zipf
frequencies. `python -m benchmarks.word_count million` measures the memory of one run over 1,000,000 files instead.
"""

import argparse
import contextlib
import random
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import accumulate
from pathlib import Path

import psutil

from benchmarks.household import CONTROLLER
from benchmarks.loopback import Peers
from benchmarks.ratio import Verdict, at_most, main, measure, report
from meshwit.peer.control import runtime_file

LIMITS = {5_000: 1.5, 50_000: 1.1}
EACH = '(p in Files.Glob("d/*/*.txt")) => Text.WordFrequencies(Files.ReadText(p))'
SCRIPTS = {
    "ForEach": f"Job:Main() {{ Array:counts = Grid.ForEach{EACH}; Return(Text.MergeFrequencies(counts)[0].Item2); }}",
    "Sum": f"Job:Main() {{ TupleCollection:counts = Grid.Sum{EACH}; Return(counts[0].Item2); }}",
}
POOL = r"""
import glob, re
from collections import Counter
from multiprocessing import Pool

def count(path):
    with open(path, encoding="utf-8") as file:
        return Counter(re.findall(r"\w+", file.read().lower()))

if __name__ == "__main__":
    total = Counter()
    with Pool() as pool:
        for counts in pool.map(count, glob.glob("d/*/*.txt")):
            total.update(counts)
    print(total.most_common(1)[0][1])
"""


def write_files(numbers: range) -> None:
    """Write the programs, and these documents, into the current folder."""
    rng = random.Random(1)
    words = ["".join(rng.choices("abcdefghijklmnopqrstuvwxyz", k=rng.randint(2, 10))) for _ in range(5000)]
    text = rng.choices(words, cum_weights=list(accumulate(1 / rank for rank in range(1, 5001))), k=500_000)
    for number in numbers:
        if number % 1000 == 0:
            Path("d", str(number // 1000)).mkdir(parents=True)
        first = rng.randrange(len(text) - 200)
        with open(f"d/{number // 1000}/{number}.txt", "w") as file:
            file.write(" ".join(text[first : first + 200]))
    Path("pool.py").write_text(POOL)
    for name, script in SCRIPTS.items():
        Path(f"{name}.wit").write_text(script)


def _pool() -> str:
    return subprocess.run([sys.executable, "pool.py"], check=True, capture_output=True, text=True).stdout.strip()


def _run(peers: Peers, expected: str, *arguments: str) -> None:
    if not (output := peers.command("run", *arguments)).rstrip().endswith(expected):
        raise RuntimeError(f"expected {expected}: {output[-300:]}")


@contextlib.contextmanager
def folder_with_peer():
    with tempfile.TemporaryDirectory() as name, contextlib.chdir(name):
        peers = Peers(Path(name, "peers"), "Chores", CONTROLLER)
        peers.command("up", "--background")
        try:
            yield peers
        finally:
            peers.command("down", "--all")


def word_count(options: argparse.Namespace) -> list[Verdict]:
    verdicts, medians, written = [], {}, 0
    with folder_with_peer() as peers:
        for count in LIMITS:
            write_files(range(written, written := count))
            run = partial(_run, peers, _pool())
            ours = {f"{name}, no peer": partial(run, f"{name}.wit", "--here") for name in SCRIPTS}
            ours |= {f"{name}, peer": partial(run, f"{name}.wit") for name in SCRIPTS}
            rows = measure({"Pool": _pool, **ours}, rounds=options.rounds, work=count, unit="files/s")
            report(f"{count:,} files", rows)
            took = medians[count] = {row["name"]: row["median_s"] for row in rows}
            verdicts += [
                at_most(f"{count:,} files, {name}", LIMITS[count], took[name] / took["Pool"], "x") for name in ours
            ]
    return verdicts + [
        at_most(f"ten times the files, {name}", 11, medians[50_000][name] / medians[5_000][name], "x") for name in ours
    ]


def million_files(_: argparse.Namespace) -> list[Verdict]:
    """The peak sum of the resident memory of the command, the peer and all their processes."""
    with folder_with_peer() as peers, ThreadPoolExecutor(1) as thread:
        write_files(range(1_000_000))
        [(_, running)] = runtime_file.list_running(peers.home)
        peer, peak, began = psutil.Process(running.pid), 0, time.perf_counter()
        work = thread.submit(peers.command, "run", "Sum.wit")
        while not work.done():
            with contextlib.suppress(psutil.Error):
                processes = {peer, *peer.children(recursive=True), *psutil.Process().children(recursive=True)}
                peak = max(peak, sum(each.memory_info().rss for each in processes))
            time.sleep(0.1)
        print(f"{time.perf_counter() - began:.0f} s: {work.result()}")
    return [at_most("memory for 1,000,000 files", 1000, peak / 1e6, "MB")]


if __name__ == "__main__":
    if is_million := sys.argv[1:2] == ["million"]:
        del sys.argv[1]
    main([million_files if is_million else word_count], __doc__)
