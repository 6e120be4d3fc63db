"""Activities that change their arguments give the results of the same calls on deep copies."""

import json
import os
import shutil
import subprocess
import sys

import changing_activities
import pytest
from changing_activities import KINDS, Changing
from changing_scripts import random_script

from meshwit.testing import scripts_with
from tests.mesh.devices import devices, open_mesh

pytestmark = pytest.mark.processes

SCRIPTS = 500
PER_TEST = 50
RUN_ALL = """
import json, sys
import meshwit

def run(text, options):
    outcome = meshwit.run(text, options=options)
    return outcome.returned if outcome.state == "completed" else str(outcome.error)

json.dump([run(*each) for each in json.load(sys.stdin)], sys.stdout)
"""
WHERE = """
Job:Main(ProcessingOptions:options)
{
    StringCollection:names = Grid.ForEach(i in Int.Range(0, 6), options) => Changing.Device();
    Return(names);
}
"""
PLACEMENTS = ("Adaptive", "Balanced", {"Requires": "not home"})

scripts = scripts_with(Changing, workers=2)


def check_on_one_device(scripts, seeds):
    for seed in seeds:
        text, expected = random_script(seed)
        outcome = scripts.run(text)
        assert (str(outcome.error or ""), outcome.returned) == ("", expected), f"seed {seed}\n{text}"


@pytest.mark.parametrize("seed", range(len(KINDS)), ids=list(KINDS))
def test_each_kind_of_value(scripts, seed):
    check_on_one_device(scripts, [seed])


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, SCRIPTS, PER_TEST))
def test_random_scripts_on_one_device(scripts, first):
    check_on_one_device(scripts, range(first, first + PER_TEST))


@pytest.fixture(scope="module")
def laptop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("changing")
    (about := folder / "site" / "changing-1.0.dist-info").mkdir(parents=True)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: changing\nVersion: 1.0\n")
    (about / "entry_points.txt").write_text("[meshwit.controllers]\nchanging = changing_activities:Changing\n")
    shutil.copy(changing_activities.__file__, about.parent)
    with devices(2, folder) as (_, made):
        for device in made:
            path = os.pathsep.join((device.environment["PYTHONPATH"], str(about.parent)))
            device.variables |= {"PYTHONPATH": path, "SITE_NAME": device.name}
        open_mesh(made)
        yield made[0]


def run_in_mesh(device, runs):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    output, _ = device.popen([sys.executable, "-c", RUN_ALL], cwd=device.folder, **pipes).communicate(json.dumps(runs))
    return json.loads(output)


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, SCRIPTS, PER_TEST))
def test_random_scripts_on_two_devices(laptop, first):
    assert run_in_mesh(laptop, [(WHERE, PLACEMENTS[-1])]) == [[["d1"] * 6]]
    made = {seed: random_script(seed) for seed in range(first, first + PER_TEST)}
    results = run_in_mesh(laptop, [(text, PLACEMENTS[seed % len(PLACEMENTS)]) for seed, (text, _) in made.items()])
    for (seed, (text, expected)), result in zip(made.items(), results, strict=True):
        assert result == expected, f"seed {seed}\n{text}"
