"""Integrates a Gaussian. nautilus uses the pool for the likelihood, its networks and its bounds."""

from multiprocessing import Pool

from nautilus import Prior, Sampler

prior = Prior()
prior.add_parameter("a", dist=(-5, 5))
prior.add_parameter("b", dist=(-5, 5))


def likelihood(parameters):
    return -0.5 * (parameters["a"] ** 2 + parameters["b"] ** 2)


if __name__ == "__main__":
    with Pool(2) as pool:
        sampler = Sampler(prior, likelihood, n_live=100, n_networks=1, pool=pool, seed=1)
        sampler.run(f_live=0.5, n_eff=100)
    print(round(sampler.log_z, 6), sampler.n_like)
