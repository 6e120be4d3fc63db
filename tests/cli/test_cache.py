"""`meshwit cache`, the disk budget, and what eviction must spare."""

import asyncio
import contextlib
import json
import os
import time
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.environments import MANIFEST
from meshwit.environments.recipes import EnvironmentRecipe
from meshwit.environments.store import EnvironmentStore
from meshwit.files import blob_store, cache_budget
from meshwit.files.blob_store import BlobStore
from meshwit.files.eviction import DAY_S, evict, sum_sizes
from meshwit.peer.cache.auto_pruning import keep_pruned
from meshwit.peer.cache.job_leases import find_busy_since, hold_lease
from meshwit.peer.cache.known_profiles import register_profile
from meshwit.peer.cache.stores import list_stores, prune_cache
from meshwit.peer.cache.upload_store import locate_uploads, name_uploads
from meshwit.system import SYSTEM
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.file_view.blocks import block_cache
from tests.portability import IS_WINE


@pytest.fixture(autouse=True)
def blobs(tmp_path, monkeypatch) -> BlobStore:
    for variable, name in (("MESHWIT_CACHE", "cache"), ("MESHWIT_HOME", "home"), ("XDG_CONFIG_HOME", "config")):
        monkeypatch.setenv(variable, str(tmp_path / name))
    return BlobStore(blob_store.user_folder())


def age(path: Path, days: float) -> Path:
    for file in (path, *path.rglob("*")):
        os.utime(file, (time.time() - days * DAY_S,) * 2)
    return path


def write(path: Path, size: int = 1000) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(bytes(size))
    return path


def put(store: BlobStore, days: float) -> Path:
    if IS_WINE:
        pytest.skip("Wine does not set access times")
    return age(store.path(store.put(os.urandom(1000))), days)


def prune(*, everything: bool = True) -> None:
    """Prune as another process would, without the pins of this one."""
    prune_cache(list_stores(BlobStore(blob_store.user_folder())), everything=everything)


@pytest.mark.processes
def test_show_limit_and_prune(cli, blobs):
    cli = partial(cli, env={"MESHWIT_HOME": os.environ["MESHWIT_HOME"]})  # the usual one has journals of other tests
    old, recent = put(blobs, 1), put(blobs, 0)
    assert cli("cache", "limit", "20M").returncode == 0
    assert "2.0 kB of 20.0 MB" in cli("cache").stdout
    planned = json.loads(cli("cache", "--json", "prune", "--all", "--dry-run").stdout)
    assert planned["freed_bytes"] == 1000 and old.exists()
    assert "freed 1.0 kB" in cli("cache", "prune", "--all").stdout
    assert (old.exists(), recent.exists()) == (False, True)


@given(st.integers(0, 1000), st.lists(st.integers(0, 1000), min_size=1, max_size=8))
def test_shares_fill_the_budget(budget, sizes):
    share = cache_budget.divide_budget(budget, sizes)
    assert min(sum(sizes), budget - len(sizes)) <= sum(min(size, share) for size in sizes) <= budget


def test_largest_store_loses_its_oldest_entries(tmp_path, blobs):
    block = age(write(tmp_path / "cache/blocks/00/00-0"), 9)
    files = [put(blobs, days) for days in (1, 4, 2, 3)]
    cache_budget.write_budget(3000)
    prune(everything=False)
    assert block.exists() and [file.exists() for file in files] == [True, False, True, False]


def test_blocks_stay_within_their_share(blobs):
    put(blobs, 1)
    cache_budget.write_budget(3000)
    prune(everything=False)
    blocks = block_cache.BlockCache(block_cache.default_folder())
    for number in range(12):
        blocks.store("00", number, bytes(300))
        assert blocks.has("00", number) and sum_sizes(block_cache.list_entries()) <= 2000


def test_pins_of_a_stopped_peer_are_kept(tmp_path, blobs):
    profile = write(tmp_path / "home/peers/0/jobs.sqlite").parent
    pinned, other = put(blobs, 9), put(blobs, 9)
    prune()
    assert other.exists()  # as the first release left it, the profile does not list its pins
    BlobStore(blobs.folder, promised=profile / "results").pin(pinned.parent.name + pinned.name)
    prune()
    assert (pinned.exists(), other.exists()) == (True, False)


def test_reservation_survives_a_restart(tmp_path, blobs):
    promised = write(tmp_path / "home/peers/0/jobs.sqlite").with_name("results")
    file = put(blobs, 9)
    BlobStore(blobs.folder, promised).reserve("plan", [file.parent.name + file.name])
    (restarted := BlobStore(blobs.folder, promised)).allow_eviction()
    restarted.retain_reservations({"plan"})
    prune()
    assert file.exists()
    restarted.retain_reservations(())
    prune()
    assert not file.exists()


@pytest.mark.long
def test_results_and_scheduled_inputs_survive_pruning(tmp_path, cli, script, blobs):
    def run(*arguments: str) -> str:
        alone = {"MESHWIT_HOME": str(tmp_path / "home"), "MESHWIT_MULTICAST": "off", "MESHWIT_INTERFACES": "lo"}
        done = cli(*arguments, env=alone)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    name = script("Job:Copy(Blob:data) { Blob:copy = data; Return(copy); }")
    inputs = write(tmp_path / "first", 200_000), write(tmp_path / "second", 300_000)
    tomorrow = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(time.time() + DAY_S))
    run("up", "--new", "--background")
    try:
        finished = run("run", name, "--data", "first", "--detach")
        run("result", finished, "--wait")
        scheduled = run("run", name, "--data", "second", "--at", tomorrow)
        assert scheduled in run("status")
        run("down")
        run("jobs")  # acts as the peer for a moment
        unused = put(blobs, 1)
        age(blobs.folder, 1)
        run("cache", "prune", "--all")
        assert not unused.exists() and all(blobs.find(blobs.handle(file.read_bytes()).hash) for file in inputs)
    finally:
        cli("down", "--home", str(tmp_path / "home"))


def test_blob_used_after_the_scan_is_kept(blobs):
    file = put(blobs, 1)
    entries = blobs.list_entries()
    os.utime(file)
    assert evict(entries, 0) == [] and file.exists()


def test_blobs_of_a_long_job_are_kept(tmp_path, blobs, monkeypatch):
    files = [put(blobs, days) for days in (1, 2, 4)]
    with hold_lease(time.time() - 3 * DAY_S):
        age(write(tmp_path / "cache/leases/0-dead").parent, 1)
        prune()
        assert [file.exists() for file in files] == [True, True, False]
        monkeypatch.setattr(blob_store, "IN_USE_BYTES_MAX", 1000)
        prune()
        assert [file.exists() for file in files] == [True, False, False]
    prune()
    assert not files[0].exists()


@pytest.mark.parametrize(
    ("name", "days"), [("cache/uploads/a/b", 3), ("cache/each/a", 30), ("home/peers/0/commands/a", 30)]
)
def test_folder_is_kept_for_its_promised_time_or_while_locked(tmp_path, name, days):
    folder = age(write(tmp_path / name / "lock").parent, days - 0.1)
    prune()
    with (age(folder, days + 0.1) / "lock").open("r+b") as lock:
        assert SYSTEM.try_lock(lock.fileno())
        prune()
    assert folder.exists()
    prune()
    assert not folder.exists()


def test_undo_is_kept_for_a_week(tmp_path):
    journal = FolderJournal.create(tmp_path, "job", "")
    kept = write(Path(os.fsdecode(journal.name_kept_file(tmp_path))))
    age(journal.path, 6.9)
    age(kept, 400)
    prune()
    assert kept.exists()
    age(journal.path, 7.1)
    prune(everything=False)
    assert not journal.path.exists()


def test_environment_is_kept_while_leased_or_building(tmp_path):
    store, recipe = EnvironmentStore(tmp_path / "cache/environments", 10**9), EnvironmentRecipe("3.99", "3.99")
    python = write(store.folder / recipe.key / SYSTEM.venv_python)
    store.commit(recipe)
    with contextlib.closing(store.lease(recipe.key)) as lease:
        age(lease.folder / MANIFEST, 1)
        prune()
    with (store.folder / "lock").open("ab") as lock:
        assert SYSTEM.try_lock(lock.fileno())
        prune()
    assert python.exists()
    prune()
    assert not python.exists()


def test_damaged_settings_count_as_absent(tmp_path):
    for name in ("budget", "usage.json"):
        (tmp_path / "cache" / name).write_bytes(b"\xff")
    assert cache_budget.read_budget() == cache_budget.DEFAULT_BYTES and cache_budget.is_pruning_due()


def test_pruning_in_the_background(blobs):
    async def wait_until(condition):
        while not condition():
            await asyncio.sleep(0.01)

    async def run():
        jobs = ["job"]
        async with keep_pruned(blobs, lambda: bool(jobs), poll_s=0.02):
            await wait_until(lambda: not older.exists() and find_busy_since() <= time.time())
            assert old.exists()
            jobs.clear()
            cache_budget.write_budget(1)
            await wait_until(lambda: not old.exists() and find_busy_since() > time.time())

    old, older, pinned = put(blobs, 1), put(blobs, 2), put(blobs, 3)
    blobs.pin(pinned.parent.name + pinned.name)
    assert not cache_budget.is_pruning_due()
    cache_budget.write_budget(2000)
    asyncio.run(run())
    assert pinned.exists()


def test_upload_is_kept_for_a_schedule_in_another_home_or_a_running_job(tmp_path, blobs):
    scheduled, running = (age(write(locate_uploads() / name / "data").parent, 9) for name in ("a1", "b2"))
    register_profile(profile := write(tmp_path / "elsewhere/peers/0/jobs.sqlite").parent)
    BlobStore(blobs.folder, profile / "results").reserve("plan", name_uploads([str(scheduled)]))
    with hold_lease(time.time() - 8 * DAY_S):
        prune()
        assert running.exists()
    prune()
    assert (scheduled.exists(), running.exists()) == (True, False)
