"""Fits a line, with the data in globals as emcee's tutorial on parallelization recommends."""

from multiprocessing import Pool

import emcee
import numpy as np

np.random.seed(42)
x = np.linspace(0, 10, 50)
y = 2 * x + 1 + np.random.randn(50)


def log_prob(theta):
    return -0.5 * np.sum((y - theta[0] * x - theta[1]) ** 2)


if __name__ == "__main__":
    with Pool() as pool:
        sampler = emcee.EnsembleSampler(8, 2, log_prob, pool=pool)
        sampler.run_mcmc(np.random.randn(8, 2), 30)
    print(sampler.get_chain().mean(axis=(0, 1)).tolist(), sampler.acceptance_fraction.tolist())
