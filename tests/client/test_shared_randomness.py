"""Tasks that get copies of one random generator cause a warning."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.processes

PROGRAM = """
import functools, random, sys, numpy as np, meshwit
rng = np.random.default_rng(5)

def shared(item): return rng.random()
def early(item): return random.random()
def seeded(item): return [np.random.rand() for _ in range(3)]
def own(item): return np.random.default_rng([1, item]).random()
def given(each): return np.mean(each.random(3))
def plain(item): return np.sqrt(item)
settings, spawned = {"tables": [{"dice": rng}]}, rng.spawn(2)
def within(item): return settings["tables"][0]["dice"].random()
def apart(item): return spawned[item].random()
def by_helper(item): return shared(item)
def bound(dice, item): return dice.random()

class Table:
    def __init__(self): self.dice = random.Random(2)
    def draw(self, item): return self.dice.random()
    def count(self, item): return item

def enclosing():
    dice = random.Random(1)
    def enclosed(item): return dice.random()
    return enclosed

def with_seed():
    np.random.seed(1)
    for function in (seeded, own, plain):
        list(meshwit.map(function, range(2)))
    list(meshwit.map(given, rng.spawn(2)))
    print("one generator for all", file=sys.stderr)
    list(meshwit.map(given, [rng] * 3))

with meshwit.Executor() as executor:
    others = by_helper, functools.partial(bound, rng), Table().draw, Table().count, within, apart
    for function in (shared, shared, early, enclosing(), *others):
        list(executor.map(function, range(2)))
with_seed()
"""


@pytest.mark.long
def test_module_rng_differs_between_workers(tmp_path):
    (tmp_path / "draw.py").write_text("""
import functools, meshwit, scipy.stats
from numpy.random import rand
from random import uniform

pupils, seeded = scipy.stats.norm(60, 8), scipy.stats.norm(60, 8)
seeded.random_state = 1
def from_own(item): return seeded.rvs()
bound = functools.partial(lambda one, _: one.rvs(), pupils)

functions = lambda _: pupils.rvs(), lambda _: rand(), lambda _: uniform(0, 1), lambda given: given.rvs(), bound
drawn = {function: set() for function in functions}
for _ in range(2):
    with meshwit.Executor(1) as executor:
        for function in functions:
            drawn[function].update(executor.map(function, [pupils] * 10))
        executor.submit(from_own, 1).result()
print(*map(len, drawn.values()))
""")
    done = subprocess.run([sys.executable, "draw.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["20"] * 5, done.stderr
    assert "generator" not in done.stderr


def test_each_copied_generator_is_reported_once(tmp_path: Path) -> None:
    (tmp_path / "simulate.py").write_text(PROGRAM)
    done = subprocess.run([sys.executable, "simulate.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    assert [line.partition(":")[0] for line in done.stderr.splitlines() if "generator" in line] == [
        *(
            f"{name} is sent with a copy of a random generator"
            for name in ("shared", "enclosed", "by_helper", "bound", "draw", "within")
        ),
        "one generator for all",
        "calls get copies of one random generator",
    ]


def test_uninspectable_argument_does_not_fail_call(tmp_path):
    (tmp_path / "record.py").write_text("""
import random, meshwit

class Record:
    __slots__ = ("fields",)
    def __init__(self, fields): self.fields = fields
    def __getattr__(self, name): return self.fields[name]
    def __reduce_ex__(self, protocol): return Record, (self.fields,)

def draw(record, dice): return record.sides, dice.randint(1, 1)

with meshwit.Executor() as executor:
    print(executor.submit(draw, Record({"sides": 6}), random.Random(1)).result())
""")
    done = subprocess.run([sys.executable, "record.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.stdout == "(6, 1)\n", done.stderr
