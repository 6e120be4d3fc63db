"""Tunes a forest: `python search.py POOL`, with a number of processes, `meshwit`, or the address of Dask."""

import importlib
import sys
from pathlib import Path

import joblib
import numpy as np
from sklearn.ensemble import RandomForestClassifier
from sklearn.model_selection import GridSearchCV

if (pool := sys.argv[1]) == "meshwit":
    importlib.import_module(pool).register_joblib()
    backend, jobs = "meshwit", -1
elif "://" in pool:
    client = importlib.import_module("distributed").Client(pool)
    backend, jobs = "dask", -1
else:
    backend, jobs = "loky", int(pool)

data = np.load("in/samples.npz")
samples, grid = data["arr_0"], {"max_depth": range(8, 8 + data["count"])}
with joblib.parallel_config(backend):
    search = GridSearchCV(RandomForestClassifier(random_state=0, n_jobs=1), grid, n_jobs=jobs, refit=False)
    search.fit(samples, samples[:, 0] * samples[:, 1] > 0)
Path("out/scores").write_text(str(search.cv_results_["mean_test_score"]))
