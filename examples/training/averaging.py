"""Trains one network on devices of unequal speed, which may come and go: `python averaging.py [--here]`.

In each round, every slot trains a copy for the same time, so a device's share follows its speed. The copies are then
averaged by the number of steps that they made. Needs scikit-learn, which ships the UCI handwritten digits.
"""

import sys
import time

import numpy as np
from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split

import meshwit

STEPS, ROUND_S, BATCH, RATE = 60_000, 0.25, 32, 0.1


def predict(weights, x):
    hidden = np.maximum(x @ weights[0], 0)
    scores = hidden @ weights[1]
    odds = np.exp(scores - scores.max(axis=1, keepdims=True))
    return hidden, odds / odds.sum(axis=1, keepdims=True)


def improve(weights, x, y, seed):
    random, steps, until = np.random.default_rng(seed), 0, time.monotonic() + ROUND_S
    while not steps or time.monotonic() < until:
        batch = random.integers(len(x), size=BATCH)
        hidden, error = predict(weights, x[batch])
        error[np.arange(BATCH), y[batch]] -= 1
        weights[0] -= RATE / BATCH * x[batch].T @ (error @ weights[1].T * (hidden > 0))
        weights[1] -= RATE / BATCH * hidden.T @ error
        steps += 1
    return weights, steps


def slots(executor):
    devices = [] if executor.here else meshwit.peers()
    return sum(each.slots for each in devices if each.state == "alive" and (each.me or each.own)) or 1


images, labels = load_digits(return_X_y=True)
x, x_test, y, y_test = train_test_split(images / 16, labels, test_size=0.4, random_state=0)
weights = [np.random.default_rng(0).normal(0, 0.1, shape) for shape in ((64, 64), (64, 10))]
with meshwit.Executor(here="--here" in sys.argv) as executor:
    done = 0
    while done < STEPS:
        calls = [executor.submit(improve, weights, x, y, [done, slot]) for slot in range(slots(executor))]
        copies, steps = zip(*(call.result() for call in calls), strict=True)
        weights = [np.average(layer, axis=0, weights=steps) for layer in zip(*copies, strict=True)]
        done += sum(steps)
        accuracy = np.mean(predict(weights, x_test)[1].argmax(axis=1) == y_test)
        print(f"{done} steps, shares {list(steps)}, accuracy {100 * accuracy:.2f}", flush=True)
