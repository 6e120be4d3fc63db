"""Fits forests: `python fits.py POOL`, with a number of forked processes, or `away` for other devices."""

import importlib
import multiprocessing
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

import numpy as np
from sklearn.ensemble import RandomForestClassifier


def fit(samples: np.ndarray, seed: int) -> float:
    labels = samples[:, 0] * samples[:, 1] > 0
    forest = RandomForestClassifier(random_state=seed, n_jobs=1).fit(samples[:800], labels[:800])
    return forest.score(samples[800:], labels[800:])


if __name__ == "__main__":
    data = np.load("in/samples.npz")
    if sys.argv[1].isdigit():
        executor = ProcessPoolExecutor(int(sys.argv[1]), multiprocessing.get_context("fork"))
    else:
        executor = importlib.import_module("meshwit").Executor(requires="not home")
    with executor:
        Path("out/scores").write_text(str(list(executor.map(partial(fit, data["arr_0"]), range(data["count"])))))
