"""Rewrites small files: `python notes.py POOL`, with a number of forked processes, or `away` for other devices."""

import importlib
import multiprocessing
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path


def shout(note: Path) -> None:
    Path("out", note.name).write_text(note.read_text().upper())


if __name__ == "__main__":
    if sys.argv[1].isdigit():
        executor = ProcessPoolExecutor(int(sys.argv[1]), multiprocessing.get_context("fork"))
    else:
        executor = importlib.import_module("meshwit").Executor(requires="not home")
    with executor:
        list(executor.map(shout, sorted(Path("in").iterdir())))
