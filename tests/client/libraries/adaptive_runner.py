"""Samples a peak. Which points are chosen depends on the order of the results, so this prints only what must hold."""

from concurrent.futures import ProcessPoolExecutor

import adaptive


def peak(x):
    return x + 0.01 / (0.01 + x**2)


if __name__ == "__main__":
    learner = adaptive.Learner1D(peak, bounds=(-1, 1))
    adaptive.BlockingRunner(learner, loss_goal=0.05, executor=ProcessPoolExecutor())
    print(learner.loss() <= 0.05, all(y == peak(x) for x, y in learner.data.items()))
