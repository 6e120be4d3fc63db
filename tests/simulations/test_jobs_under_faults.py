"""Jobs whose leaders, standbys and workers fail in many ways end with the right outcome, in virtual time."""

import pytest

from simulations.known_seeds import KNOWN_SEEDS
from simulations.report import passed
from simulations.runner import Task, play
from simulations.scenarios import SCENARIOS

SEEDS_EACH = 10


@pytest.mark.slow
@pytest.mark.sample(6)
@pytest.mark.parametrize(("scenario", "seed", "what"), KNOWN_SEEDS)
def test_regression_seeds(scenario, seed, what):
    assert play(Task(scenario, seed, 6, 0.0)).faults == [], what


@pytest.mark.slow
@pytest.mark.sample(1)
@pytest.mark.parametrize("first", range(0, 2000, SEEDS_EACH))
def test_jobs_end_under_any_faults(first):
    wrong = {seed: faults for seed in range(first, first + SEEDS_EACH) if (faults := _faults(seed))}
    assert wrong == {}


@pytest.mark.slow
@pytest.mark.sample(1)
@pytest.mark.parametrize("first", range(0, 100, SEEDS_EACH))
def test_at_most_once_items_start_once(first):
    wrong = {seed: found for seed in range(first, first + SEEDS_EACH) if (found := _faults(seed, "takeover-once"))}
    assert wrong == {}


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 200, SEEDS_EACH))
def test_jobs_keep_to_the_versions_that_they_began_with(first):
    wrong = {seed: found for seed in range(first, first + SEEDS_EACH) if (found := _faults(seed, "takeover-people"))}
    assert wrong == {}


@pytest.mark.long
@pytest.mark.parametrize("first", range(0, 200, SEEDS_EACH))
def test_healed_partitions_keep_newer_files_and_name_the_losers(first):
    runs = [play(Task("takeover-splits", seed, 6, 0.0)) for seed in range(first, first + SEEDS_EACH)]
    assert {run.task.seed: run.faults for run in runs if run.faults} == {}
    assert any("newer file met after a split" in run.samples for run in runs)


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "without", "fault"),
    [
        ("meshwit.files.file_authors.FileAuthors.is_newer", lambda *_: False, "has replaced the newer"),
        ("meshwit.client.delivery.folder_delivery.list_overruled", lambda *_: [], "report-"),
        ("meshwit.client.delivery.script_delivery.list_result_files", lambda *_: [], "parts"),
    ],
    ids=["newer files", "losing changes", "losing results"],
)
def test_the_check_of_files_notices_a_missing_rule(monkeypatch, rule, without, fault):
    monkeypatch.setattr(rule, without)
    assert any(fault in found for seed in range(60) for found in _faults(seed, "takeover-splits"))


@pytest.mark.slow
def test_a_timer_ignores_the_clock_jump_of_an_earlier_leader():
    assert play(Task("takeover", 7399820126, 8, 0.0)).faults == []


def _faults(seed, scenario="takeover"):
    try:
        return play(Task(scenario, seed, 6, 0.0)).faults
    except Exception as reason:  # so that the message names the seed
        return [f"{type(reason).__name__}: {reason}"]


@pytest.mark.processes
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", [2, 71])
def test_run_is_independent_of_hash_seed(seed):
    assert play(Task("takeover", seed, 6, 0.0, twice=True)).faults == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("scenario", "size", "seeds", "duration_s"),
    [
        ("leader-dies", 8, 4, 0.0),
        ("cable-pulled", 8, 4, 0.0),
        ("half-die", 8, 2, 0.0),
        ("partition-jobs", 6, 1, 90.0),
        ("churn-jobs", 12, 1, 50.0),
    ],
)
def test_takeover_cost(scenario, size, seeds, duration_s):
    runs = [play(Task(scenario, seed, size, duration_s)) for seed in range(seeds)]
    assert [fault for played in runs for fault in played.faults] == []
    assert passed(SCENARIOS[scenario], runs), [played.samples for played in runs]
