"""Normal numbers, percentiles, the groups of a match, and file stems, called from scripts."""

import numpy as np
import pytest

from meshwit.testing import scripts_with

pytestmark = pytest.mark.processes

scripts = scripts_with()


@pytest.mark.parametrize(
    "call", ["Random.Normals(9000, 10, 2)", "Transform.ForEach(i in Int.Range(0, 9000)) => Random.Normal(10, 2)"]
)
def test_normal_numbers_are_reproducible_and_have_normal_tails(scripts, call):
    numbers = scripts.value(call)
    assert np.percentile(numbers, [2.275, 15.87, 50, 84.13, 97.725]) == pytest.approx([6, 8, 10, 12, 14], abs=0.2)
    assert scripts.value(call) == numbers


def test_percentiles_match_numpy(scripts):
    numbers, percents = [7, 1.5, -3, 40, 7, 9], [0, 12.5, 50, 99, 100]
    assert scripts.value(f"Math.Percentile({numbers}, {percents})") == pytest.approx(np.percentile(numbers, percents))
    assert scripts.value("Math.Percentile([1, NULL, 3], 25)") == 1.5


def test_groups_and_stems(scripts):
    assert scripts.value('Text.Groups("a=1 b=", "(?P<Key>[a-z])=([0-9])?")') == [
        {"Key": "a", "Group2": "1"},
        {"Key": "b", "Group2": None},
    ]
    assert scripts.value('Transform.ForEach(p in ["d/a.csv.gz", "d.x/b", ".env"]) => Files.Stem(p)') == [
        "a.csv",
        "b",
        ".env",
    ]


@pytest.mark.parametrize(
    ("call", "message"),
    [
        ("Math.Percentile([], 5)", "no numbers"),
        ("Math.Percentile([1], 101)", "between 0 and 100"),
        ('Math.Percentile(["1"], 5)', "not a number"),
        ("Random.Normal(0, -1)", "0 or more"),
        ('Text.Groups("a", "a")', "no groups"),
    ],
)
def test_bad_arguments_are_explained(scripts, call, message):
    assert message in scripts.run(f"Job:Main() {{ Return({call}); }}").error.message
