"""The kinds of path, the table behind them, and what follows for tool state, lenders and summaries."""

import os

import pytest

from meshwit.attempts.causes import Discard
from meshwit.system import known_tools
from meshwit.system.known_entries import name_tool
from meshwit.workspace.attempt_log import CacheUse, LoggedAttempt
from meshwit.workspace.commits.borrowed_runs import BorrowedRuns
from meshwit.workspace.commits.tool_state import find_contested, select_tool_state
from meshwit.workspace.commits.validation import Attempt, CurrentPath
from meshwit.workspace.entries import ABSENT_ENTRY, EntryKind, PathEntry
from meshwit.workspace.path_kinds import PathKind, PathKinds, PathRoots, find_roots
from meshwit.workspace.wasted_work import WastedWork

pytestmark = pytest.mark.skipif(os.sep != "/", reason="not applicable: the paths are those of POSIX")
ROOTS = PathRoots(software=frozenset({b"/u/.cache/env"}), tool_state=frozenset({b"/u/.cache"}))
PRESENT = {b"/w/%s/CACHEDIR.TAG" % name for name in (b".c", b"target", b".venv")} | {b"/w/.venv/pyvenv.cfg"}
FOLDER, WRITE, APPEND = (PathEntry(kind, b"x") for kind in (EntryKind.FOLDER, EntryKind.FILE, EntryKind.APPENDED))
OLD, NEWER = (PathEntry(EntryKind.FILE, None, 0o644, size, size) for size in (4, 8))


def kinds_of(folder=b"/w", named=(), changed=()):
    return PathKinds(folder, ROOTS, named, changed, PRESENT.__contains__)


@pytest.mark.parametrize(
    ("kind", "paths"),
    [
        (PathKind.DATA, b"a .git/HEAD target/a .venv/a /u/.cached /u/.tool.log /tmp/a /usrs"),
        (PathKind.SOFTWARE, b"/usr/bin/ls /u/.cache/env/lib/a.py"),
        (PathKind.TOOL_STATE, b".c .c/a/b /u/.cache/a d/__pycache__/a node_modules/.cache/a /tmp/pytest-of-me/0"),
        (PathKind.DEVICE, b"/proc/1 /dev/shm/__pycache__ /tmp/hsperfdata_me/12"),
    ],
)
def test_a_path_has_the_kind_of_its_place(kind, paths):
    assert {path: kinds_of().classify(path) for path in paths.split()} == dict.fromkeys(paths.split(), kind)


def test_what_a_command_names_is_data():
    kinds = kinds_of(named=[b".", b"/u", b"/u/.cache/out", b".c/in/*.txt"])
    assert all(map(kinds.is_data, (b"/u/.cache/out/a", b".c/in/a.txt")))
    assert all(map(kinds.is_tool_state, (b"/u/.cache/other", b".c/a", b"/u/.cache/out/__pycache__")))
    assert PathKinds(b"/w", PathRoots(declared=frozenset({b"/w/log"})), [b"log"]).is_tool_state(b"log")
    assert all(map(kinds_of(b"/u/.cache/job").is_data, (b"a", b"/u/.cache/results")))
    assert kinds_of(changed={b".new/CACHEDIR.TAG"}).is_tool_state(b".new/a")


def test_roots_follow_variables_and_links(tmp_path):
    (tmp_path / ".cache").symlink_to("/large/cache")
    variables = {"HOME": str(tmp_path), "HF_HOME": "/models", "CCACHE_DIR": str(tmp_path), "XDG_CACHE_HOME": "/tmp"}
    roots = find_roots(variables | {"VIRTUAL_ENV": "/env", "PATH": ""})
    assert roots.software == {b"/env"} and roots.tool_state >= {b"/large/cache", b"/models/hub"}
    assert roots.tool_state.isdisjoint({b"/tmp", bytes(tmp_path)})


@pytest.mark.parametrize(
    ("row", "covered", "others"),
    [
        (known_tools.REMOVERS, b"rm -f a, gnurm -rf a, rm -r -f a", b"rm a, rm -r a, rm -fi a"),
        (
            known_tools.STANDARD_TOOLS,
            b"gnucp -r a b, gnumv a b, x86_64-linux-gnu-gcc-12 -O2, gzip -9nc, find -name a, [ -e a ], ffmpeg -i a",
            b"cp -p a b, gzip -c, find -newer a, test a -nt b, ffmpeg -ts_from_file 1, gnuplot, git-diff, cc1",
        ),
    ],
)
def test_a_tool_is_known_by_its_name_and_options(row, covered, others):
    for calls, expected in (covered, True), (others, False):
        for name, *arguments in map(bytes.split, calls.split(b",")):
            assert row.matches_call(name_tool(b"/usr/bin/" + name), arguments) == expected, name


def find_left_out(changes, seen, now, in_use=(), **fields):
    attempt = Attempt(changes, seen, tool_state=select_tool_state(changes, kinds_of()), is_home=True, **fields)
    current = {path: CurrentPath(({b".c": FOLDER} | seen | now).get(path, ABSENT_ENTRY)) for path in attempt.paths}
    return sorted(find_contested(attempt, current, in_use.__contains__))


def test_files_that_belong_together_are_left_out_together():
    changes = dict.fromkeys((b"out", b".c/a", b".c/db", b".c/db-wal"), WRITE)
    assert not find_left_out(changes, {}, {})
    assert find_left_out(changes, {}, {b".c/db-wal": NEWER}) == [b".c/db", b".c/db-wal"]
    assert find_left_out(changes, {}, {}, in_use=[b".c/db-shm"]) == [b".c/db", b".c/db-wal"]
    assert find_left_out(changes, {}, {}, is_finished=False) == [b".c/a", b".c/db", b".c/db-wal"]
    move = {b".c/a": ABSENT_ENTRY, b".c/b": PathEntry(EntryKind.FILE, None, source=b".c/a")}
    assert find_left_out(move, {b".c/a": OLD}, {b".c/b": NEWER}) == [b".c/a", b".c/b"]
    seen = {b".c/d": FOLDER, b".c/d/a": OLD}
    assert find_left_out(dict.fromkeys(seen, ABSENT_ENTRY), seen, {b".c/d/a": NEWER}) == [b".c/d", b".c/d/a"]


def test_data_that_moves_into_tool_state_is_never_left_out():
    move = {b"a": ABSENT_ENTRY, b".c/a": PathEntry(EntryKind.FILE, None, source=b"a")}
    assert not select_tool_state(move, kinds_of())


@pytest.mark.parametrize(
    ("own", "returned", "seen", "named"),
    [
        ({b"1.log": APPEND}, {b"2.log": WRITE}, {b"2.log": OLD}, []),
        ({}, {b".mypy_cache/a": WRITE}, {}, [b".mypy_cache"]),
        ({}, {b".venv/CACHEDIR.TAG": WRITE, b".venv/a.py": WRITE}, {}, []),
        ({b"/results/1": WRITE}, {}, {}, []),
    ],
)
def test_attack_changes_that_the_comparison_overlooks(own, returned, seen, named):
    runs = BorrowedRuns()
    runs.learn(Attempt(own, {}, kinds=kinds_of()))
    attempt = Attempt(returned, seen, is_trusted=False, kinds=kinds_of(named=named, changed=returned))
    assert isinstance(runs.adapt(attempt, set), Discard)


def test_attack_tool_state_of_a_stranger():
    assert find_left_out({b"out": WRITE, b".c/a": WRITE}, {}, {}, is_trusted=False) == [b".c/a"]


def test_equal_causes_are_grouped():
    misses = {3: "c has changed", 1: "a has changed", 2: "b is gone"}
    uses = {item: CacheUse(miss=text, path=text[0]) for item, text in misses.items()}
    waste = WastedWork(LoggedAttempt(item, "d", True, cache=use, title=use.path) for item, use in uses.items())
    assert waste.explain() == [
        "items 1 (a), 3 (c) missed the cache: c has changed (likewise a)",
        "item 2 (b) missed the cache: b is gone",
    ]


@pytest.mark.parametrize(("lost_s", "has_advice"), [(1, False), (20, True)])
def test_costly_repeats_get_advice(lost_s, has_advice):
    repeat = LoggedAttempt(1, "d", True, "used a b, which was not sent", reason="UNSENT", path="a b", seconds=lost_s)
    waste = WastedWork([repeat, LoggedAttempt(1, "d", True, seconds=100)])
    assert "repeated: a b" in "\n".join(waste.explain())
    assert ["used a b," in line and "--with 'a b'" in line for line in waste.list_warnings()] == [True] * has_advice


@pytest.mark.parametrize(("repeats", "has_advice"), [([False], True), ([True], False), ([], False)])
def test_a_failure_elsewhere_gets_advice_only_if_its_repeat_succeeds(repeats, has_advice):
    failure = LoggedAttempt(1, "den", True, "failed on den (exit code 1)", reason="FAILURE", seconds=5)
    waste = WastedWork([failure, *(LoggedAttempt(1, "d", True, seconds=5, has_failed=failed) for failed in repeats)])
    assert ["--requires home" in line for line in waste.list_warnings(is_confined=True)] == [True] * has_advice
    assert "had to be checked here" in "\n".join(waste.explain())
