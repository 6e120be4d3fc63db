"""Computes with a precision that is set at the top of the file, and passes mpmath's numbers both ways."""

from multiprocessing import Pool

from mpmath import exp, inf, mp, mpf, quad, zeta

mp.dps = 50


def integrate(width):
    return quad(lambda x: exp(-width * x**2), [-inf, inf])


def compute_zeta(n):
    return zeta(n)


if __name__ == "__main__":
    with Pool() as pool:
        print(pool.map(integrate, [mpf(1), mpf(1) / 3]))
        print(pool.map(compute_zeta, [2, 3]))
