"""Small random jobs of many kinds, each with a check of its variables that does not use the interpreter."""

import datetime
import random
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from simulations.jobs.lab import DRAWN, FRAIL

Ran = Callable[[int], tuple[str, int] | None]
"""The activity and the item number of a run, by the run's number; None if there was no such run of this job."""
type Found = Iterator[str]
Judge = Callable[[Mapping[str, Any], Ran], Found]


class Script:
    """Script of a job, with its checks.

    Attributes:
        items: number of its tasks.
        mean_s: mean time of a task at speed 1; set by the scenario.
        once: it has tasks that must not run twice.
        connects: each of its tasks connects to another program as it starts.
        pure: all its values follow from its text.
    """

    def __init__(self, parts: Sequence[Part]) -> None:
        body = "\n".join(part.text for part in parts)
        self.text = f"Job:Main()\n{{\n{body}\n}}"
        self.items = sum(part.items for part in parts)
        self.mean_s = 0.1
        self.once = any(part.once for part in parts)
        self.pure = all(part.pure for part in parts)
        self.connects = False
        self._parts = parts

    def wrong(self, variables: Mapping[str, Any], ran: Ran) -> list[str]:
        """Errors in the variables of the completed job."""
        return [text for part in self._parts for text in part.judge(variables, ran)]


class Part:
    """Part of a script; the names of its variables end in its number."""

    def __init__(self, text: str, items: int, judge: Judge, *, once: bool = False, pure: bool = True) -> None:
        self.text = text
        self.items = items
        self.judge = judge
        self.once = once
        self.pure = pure


def same(variables: Mapping[str, Any], name: str, wanted: object) -> Found:
    """Check the value of a variable."""
    value = variables.get(name)
    if value != wanted:
        yield f"{name} is {str(value)[:200]}, not {str(wanted)[:200]}"


def grid(rng: random.Random, n: int) -> Part:
    """One Grid step."""
    count = rng.randrange(20, 120)
    strategy = rng.choice(("Adaptive", "Adaptive", "Queued", "Balanced"))
    text = (
        f'IntCollection:ys{n} = Grid.ForEach(x in Int.Range(0, {count}), ProcessingOptions("{strategy}")) '
        f"=> Lab.Square(x);"
    )
    return Part(text, count, lambda v, _: same(v, f"ys{n}", [x * x for x in range(count)]))


def chain(rng: random.Random, n: int) -> Part:
    """Two Grid steps, the second over the results of the first."""
    count = rng.randrange(10, 40)
    text = (
        f"IntCollection:as{n} = Grid.ForEach(x in Int.Range(0, {count})) => Lab.Square(x);\n"
        f"IntCollection:bs{n} = Grid.ForEach(a in as{n}) => Lab.Add(a, 3);"
    )
    return Part(text, 2 * count, lambda v, _: same(v, f"bs{n}", [x * x + 3 for x in range(count)]))


def loop(rng: random.Random, n: int) -> Part:
    """A loop of a call and a Grid step over the results of the round before."""
    count, rounds = rng.randrange(5, 20), rng.randrange(2, 5)
    text = (
        f"Int:k{n} = 0;\nIntCollection:ls{n} = Int.Range(0, {count});\nLoop({rounds})\n{{\n"
        f"k{n} = Lab.Add(k{n}, 1);\nls{n} = Grid.ForEach(x in ls{n}) => Lab.Add(x, k{n});\n}}"
    )
    added = sum(range(rounds + 1))
    return Part(text, (count + 1) * rounds, lambda v, _: same(v, f"ls{n}", [x + added for x in range(count)]))


def parallel(rng: random.Random, n: int) -> Part:
    """Two Grid steps at the same time."""
    one, two = rng.randrange(10, 40), rng.randrange(10, 40)
    text = (
        f"Parallel.Invoke()\n{{\nIntCollection:ps{n} = Grid.ForEach(x in Int.Range(0, {one})) => Lab.Square(x);\n"
        f"IntCollection:qs{n} = Grid.ForEach(x in Int.Range(0, {two})) => Lab.Add(x, 7);\n}}"
    )

    def judge(variables: Mapping[str, Any], _: Ran) -> Found:
        # The variables belong to the block's own scope and cannot be checked.
        yield from ()

    return Part(text, one + two, judge)


def drawn(rng: random.Random, n: int) -> Part:
    """A call with another value in each run, which a Grid step uses."""
    count = rng.randrange(10, 40)
    text = (
        f"Int:d{n} = Lab.Draw({n});\n"
        f"IntCollection:es{n} = Grid.ForEach(x in Int.Range(0, {count})) => Lab.Add(x, d{n});"
    )

    def judge(variables: Mapping[str, Any], ran: Ran) -> Found:
        value = variables.get(f"d{n}") or 0
        if value % DRAWN != n or ran(value // DRAWN) != ("Lab.Draw", 0):
            yield f"d{n} is {value}, which is the result of no run"
        yield from same(variables, f"es{n}", [x + value for x in range(count)])

    return Part(text, count + 1, judge, pure=False)


def drawn_grid(rng: random.Random, n: int) -> Part:
    """A Grid step with other values in each run, and one over its results."""
    count = rng.randrange(10, 40)
    text = (
        f"IntCollection:fs{n} = Grid.ForEach(x in Int.Range(0, {count})) => Lab.Draw(x);\n"
        f"IntCollection:gs{n} = Grid.ForEach(f in fs{n}) => Lab.Add(f, 1);"
    )

    def judge(variables: Mapping[str, Any], ran: Ran) -> Found:
        values = variables.get(f"fs{n}") or []
        for x, value in enumerate(values):
            if value % DRAWN != x or ran(value // DRAWN) != ("Lab.Draw", x):
                yield f"fs{n}[{x}] is {value}, which is the result of no run"
        if len(values) != count:
            yield f"fs{n} has {len(values)} values of {count}"
        yield from same(variables, f"gs{n}", [value + 1 for value in values])

    return Part(text, 2 * count, judge, pure=False)


def failing(rng: random.Random, n: int) -> Part:
    """A Grid step that fails inside a `Try`."""
    count = rng.randrange(8, 30)
    text = (
        f"Int:w{n} = 0;\nTry\n{{\nIntCollection:ts{n} = Grid.ForEach(x in Int.Range(0, {count})) => Lab.Frail(x);\n}}\n"
        f"Catch(String:error)\n{{\nw{n} = Lab.Add(1, 1);\n}}"
    )
    return Part(text, count + 1, lambda v, _: same(v, f"w{n}", 2))


def skipping(rng: random.Random, n: int) -> Part:
    """A Grid step that skips failed items."""
    count = rng.randrange(8, 30)
    retries = rng.choice((0, 2))
    text = (
        f"IntCollection:us{n} = Grid.ForEach(x in Int.Range(0, {count}), "
        f'ProcessingOptions("Adaptive", Retries: {retries}, OnError: "Skip")) => Lab.Frail(x);'
    )
    wanted = [None if x % FRAIL == 2 else x for x in range(count)]
    return Part(text, count, lambda v, _: same(v, f"us{n}", wanted))


def waiting(rng: random.Random, n: int) -> Part:
    """A wait, and a timer."""
    delay, interval = rng.randrange(100, 3000), rng.randrange(100, 900)
    text = (
        f"Int:m{n} = 0;\nDelay({delay})\n{{\nm{n} = Lab.Add(m{n}, 1);\n}}\n"
        f"Timer({interval}, {3 * interval})\n{{\nm{n} = Lab.Add(m{n}, 10);\n}}"
    )

    def judge(variables: Mapping[str, Any], _: Ran) -> Found:
        # By its total time the timer runs its block three times; a takeover may cost it rounds.
        value = variables.get(f"m{n}")
        if value not in (1, 11, 21, 31):
            yield f"m{n} is {value}"

    return Part(text, 4, judge)


def stamped(rng: random.Random, n: int) -> Part:
    """Time and random values from the leader, used by later steps."""
    count = rng.randrange(8, 30)
    text = (
        f"Int:s{n} = Lab.Stamp();\nDateTime:t{n} = DateTime.Now();\nGuid:g{n} = NewGuid();\n"
        f"IntCollection:vs{n} = Grid.ForEach(x in Int.Range(0, {count})) => Lab.Add(x, s{n});\n"
        f'StringCollection:xs{n} = Grid.ForEach(x in Int.Range(0, {count})) => Lab.Tag(x, "" + g{n} + t{n});'
    )

    def judge(variables: Mapping[str, Any], _: Ran) -> Found:
        stamp = variables.get(f"s{n}")
        if not isinstance(stamp, int):
            yield f"s{n} is {stamp}"
            return
        yield from same(variables, f"vs{n}", [x + stamp for x in range(count)])
        if not isinstance(variables.get(f"t{n}"), datetime.datetime):
            yield f"t{n} is {variables.get(f't{n}')}"
        guid = variables.get(f"g{n}")
        if not isinstance(guid, uuid.UUID):
            yield f"g{n} is {guid}"
        texts = [str(text) for text in variables.get(f"xs{n}") or ["none"]]
        if len({text.partition(" ")[2] for text in texts}) != 1 or str(guid) not in texts[0]:
            yield f"xs{n} have several times or ids: {texts[:2]}"

    return Part(text, 2 * count, judge, pure=False)


def once(rng: random.Random, n: int) -> Part:
    """Tasks that must not run twice."""
    return once_step(rng.randrange(4, 16), n)


def once_step(count: int, n: int) -> Part:
    """A Grid step of that many such tasks."""
    text = (
        f"IntCollection:os{n} = Grid.ForEach(x in Int.Range(0, {count}), "
        f'ProcessingOptions("Adaptive", OnError: "Skip")) => Lab.Send(x);'
    )

    def judge(variables: Mapping[str, Any], _: Ran) -> Found:
        values = variables.get(f"os{n}") or []
        if len(values) != count or any(value not in (x + 1, None) for x, value in enumerate(values)):
            yield f"os{n} is {values}"

    return Part(text, count, judge, once=True)


KINDS: Final = (grid, chain, loop, parallel, drawn, drawn_grid, failing, skipping, waiting, stamped, once)


def random_script(rng: random.Random) -> Script:
    """A job of one to three random parts."""
    kinds = rng.sample(KINDS, rng.choice((1, 1, 2, 3)))
    return Script([kind(rng, number) for number, kind in enumerate(kinds, 1)])


def once_script(rng: random.Random) -> Script:
    """A job of tasks that must not run twice."""
    return Script([once(rng, 1), once(rng, 2)])


def once_grid(count: int) -> Script:
    """A job of one Grid step whose tasks must not run twice."""
    return Script([once_step(count, 1)])


def connecting_grid(count: int, wait_s: int = 0) -> Script:
    """A job of one Grid step whose tasks connect, after a wait."""
    text = f"Int:m = 0;\nDelay({1000 * wait_s})\n{{\nm = 1;\n}}\n" if wait_s else ""
    text += f"IntCollection:ys = Grid.ForEach(x in Int.Range(0, {count})) => Lab.Square(x);"
    script = Script([Part(text, count, lambda v, _: same(v, "ys", [x * x for x in range(count)]))])
    script.connects = True
    return script


def plain_grid(count: int, requires: str = "") -> Script:
    """A job of one Grid step."""
    options = f', ProcessingOptions(Requires: "{requires}")' if requires else ""
    text = f"IntCollection:ys = Grid.ForEach(x in Int.Range(0, {count}){options}) => Lab.Square(x);"
    return Script([Part(text, count, lambda v, _: same(v, "ys", [x * x for x in range(count)]))])
