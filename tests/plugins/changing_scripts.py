"""Random scripts for `changing_activities`, each with the result of the same calls on deep copies in plain Python."""

import json
import random
from copy import deepcopy

import changing_activities as plain
from changing_activities import KINDS, PLACES

LITERALS = ("Number", "Word", "Ints", "Doubles", "Words", "Nested")
GROUPED_ITEMS = 130
"""`Grid.Sum` adds so many results in groups."""


def look(item, *values):
    return plain.look(item, *map(deepcopy, values))


def alter(item, value):
    return plain.alter(item, deepcopy(value))


def random_script(seed):
    """Return the text and the values that it returns. Its parameter `options` places its Grid steps."""
    chance = random.Random(seed)
    kind = list(KINDS)[seed % len(KINDS)]
    type, value = KINDS[kind][0], plain.make(kind, seed)

    def name(verb, places=tuple(PLACES)):
        return f"Changing.{verb}{kind}{chance.choice(places)}"

    made = json.dumps(value) if kind in LITERALS and chance.random() < 0.5 else f"{name('Make')}({seed})"
    calls = [
        (lambda: f"{name('Look')}(i, v)", lambda i: look(i, value)),
        (lambda: f"{name('Look')}(i, {made})", lambda i: look(i, value)),
        (lambda: f"{name('LookAtAll')}(i, v, v, v)", lambda i: look(i, value, value, value)),
        (lambda: f"{name('Look')}(i, {name('Alter')}(i, v))", lambda i: look(i, alter(i, value))),
        (lambda: f"{name('Look')}(i, v) + {name('Look')}(0, v)", lambda i: look(i, value) + look(0, value)),
        (lambda: "Twice(i, v)", lambda i: look(i, alter(i, value)) + look(1, alter(i, value)) + look(2, value)),
    ]
    is_large = kind in ("Large", "Transposed", "Baskets")
    statements, expected = [], []
    for step in ("Grid.ForEach", "Grid.Sum", chance.choice(["Grid.ForEach", "Transform.ForEach"])):
        write, compute = chance.choice(calls)
        count = GROUPED_ITEMS if step == "Grid.Sum" and not is_large and chance.random() < 0.3 else 6
        options = ", options" if step.startswith("Grid") else ""
        statements.append(f"{step}(i in Int.Range(0, {count}){options}) => {write()}")
        results = [compute(i) for i in range(count)]
        expected.append(sum(results) if step == "Grid.Sum" else results)
    statements += [
        f"Grid.ForEach(each in [v, v, v], options) => {name('Look')}(3, each)",
        f"{name('Look', ['Inline'])}(4, v)",
        f"{name('Look')}(5, v)",
    ]
    expected += [[look(3, value)] * 3, look(4, value), look(5, value)]
    lines = "".join(f"    Object:r{number} = {statement};\n" for number, statement in enumerate(statements))
    text = f"""
Job:Main(ProcessingOptions:options = "Adaptive")
{{
    {type}:v = {made};
{lines}    Return({", ".join(f"r{number}" for number in range(len(statements)))});
}}

Job:Twice(Int:i, {type}:v)
{{
    {type}:altered = {name("Alter")}(i, v);
    Return({name("Look")}(i, altered) + {name("Look")}(1, altered) + {name("Look")}(2, v));
}}
"""
    return text, expected
