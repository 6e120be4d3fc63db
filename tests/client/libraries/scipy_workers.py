"""Passes a pool's `map` to the `workers` argument of optimizers and of an integrator."""

from multiprocessing import Pool

import numpy as np
from scipy.integrate import quad_vec
from scipy.optimize import brute, differential_evolution, rosen


def bowl(point, centre):
    return np.sum((point - centre) ** 2)


def powers(x):
    return x ** np.arange(1, 4) * np.sin(20 * x)


if __name__ == "__main__":
    with Pool() as pool:
        found = differential_evolution(rosen, [(0, 2)] * 2, updating="deferred", workers=pool.map, maxiter=10, rng=1)
        print(found.x.tolist(), found.nfev)
        print(brute(bowl, [(-2, 2)] * 2, args=(0.5,), Ns=9, workers=pool.map).tolist())
        print(quad_vec(powers, 0, 2, workers=pool.map)[0].tolist())
