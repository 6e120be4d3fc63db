"""Integrates a Gaussian. The samples depend on the size of the pool, which dynesty looks up itself."""

from multiprocessing import Pool

import dynesty
import numpy as np


def loglike(x):
    return -0.5 * np.dot(x, x)


def ptform(u):
    return 10 * (2 * u - 1)


if __name__ == "__main__":
    with Pool() as pool:
        dynesty.NestedSampler(loglike, ptform, 2, nlive=20, pool=pool)
    with Pool(2) as pool:
        sampler = dynesty.NestedSampler(loglike, ptform, 2, nlive=30, pool=pool, rstate=np.random.default_rng(1))
        sampler.run_nested(dlogz=1, print_progress=False)
    print(sampler.results.logz[-1], sampler.results.niter)
