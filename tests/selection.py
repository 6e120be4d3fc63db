"""A pytest plugin that decides by their markers which tests the quick tier and each stage of `.ci/run` run.

`tests/ci_plan.py` says which share is due and which parts have changed. Because a stage installs all that its tests
need, a skipped test fails there.
"""

import argparse
import math
import re
import sys
import zlib
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple, NoReturn

import pytest

from tests.ci_plan import SHARES, TURNS, find_turn
from tests.process_guard import ProcessGuard

GROUP_SIZE = 24
"""At most so many tests of a module go to one share. Smaller groups balance better, but each sets up the fixtures."""
SPECIAL_STAGES = ("lowest", "bpy", "torch")
"""These have environments of their own, and run the tests that name them in `also_in` or `only_in`."""
STAGES = ("quick", "processes", "long", *SPECIAL_STAGES)
OUTSIDE_CI = ("very_long", "rare")
NOT_APPLICABLE = "not applicable: "
MARKERS = (
    "processes: starts a process, so CI runs it only when its part has changed or its turn is due",
    "slow: starts no process but takes over a second, so CI runs it with the process tests",
    "long: takes more than a few seconds, so CI runs it only when its share is due",
    "sample(n): n of the cases run by default, and the others are `long`",
    "main_path(**parameters): every CI run includes the cases with these parameters, or else the first long case",
    "very_long: takes over five minutes, and is outside CI",
    "rare(system): needs a system that CI does not install, and is outside CI",
    "also_in(stage): also runs in the environment of this stage",
    "only_in(stage): in CI, only the environment of this stage can run it",
)
_SLOW_MODULE = re.compile(r"^pytestmark = (\[\s*)?pytest\.mark\.(processes|slow|long)\b", re.MULTILINE)


class Due(NamedTuple):
    """What the stages `processes` and `long` run."""

    shares: Sequence[int] = ()
    changed: Sequence[Path] = ()
    main_paths: bool = False


DUE = pytest.StashKey[Due]()
COLLECTED = pytest.StashKey[list[pytest.Item]]()
SHARE = pytest.StashKey[int]()
IS_MAIN_PATH = pytest.StashKey[bool]()


def skip_as_not_applicable(reason: str) -> NoReturn:
    """Skip a case that makes no sense for the system or version under test. CI accepts no other skips."""
    pytest.skip(NOT_APPLICABLE + reason)


def is_outside_ci(item: pytest.Item) -> bool:
    return any(map(item.get_closest_marker, OUTSIDE_CI))


def is_quick(item: pytest.Item) -> bool:
    return not any(map(item.get_closest_marker, ("long", "processes", "slow")))


def is_selected(item: pytest.Item, stage: str, due: Due) -> bool:
    """Return whether a stage runs this test."""
    if is_outside_ci(item):
        return False
    if marker := item.get_closest_marker("only_in"):
        return stage in marker.args
    is_long = item.get_closest_marker("long") is not None
    if stage == "quick":
        return is_quick(item)
    if stage == "processes":
        return not is_long and not is_quick(item) and _is_due(item.path, due)
    if stage == "long":
        return is_long and (item.stash[SHARE] in due.shares or (due.main_paths and IS_MAIN_PATH in item.stash))
    # The marker of a whole module leaves out its long tests.
    markers = item.own_markers if is_long else item.iter_markers()
    return any(marker.name == "also_in" and stage in marker.args for marker in markers)


def is_imported(file: Path, stage: str | None, due: Due) -> bool:
    """Return whether a stage collects a module. That takes time, and special stages lack the libraries of most."""
    if stage in (None, "long"):
        return True
    source = file.read_text(encoding="utf-8")
    if stage == "quick":
        return not _SLOW_MODULE.search(source)
    if stage == "processes":
        return ("mark.processes" in source or "mark.slow" in source) and _is_due(file, due)
    return f'_in("{stage}")' in source


def parse_shares(numbers: str) -> list[int]:
    """Read a list such as `3,7-9`."""
    spans = [span.split("-") for span in numbers.split(",")]
    shares = [share for span in spans for share in range(int(span[0]), int(span[-1]) + 1)]
    if not shares or not set(shares) <= set(SHARES):
        raise argparse.ArgumentTypeError(f"the shares are {SHARES[0]}-{SHARES[-1]}")
    return shares


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="run the quick tier, whose tests may start no process")
    parser.addoption("--stage", choices=STAGES, help="run the tests of this stage of CI, and fail instead of skipping")
    parser.addoption("--share", type=parse_shares, default=[], help="the shares that the stage runs, such as 3,7-9")
    parser.addoption("--main-paths", action="store_true", help="with `--stage long`, also run the main paths")
    parser.addoption("--changed", default="", help="with `--stage processes`, also run these comma-separated folders")


def pytest_configure(config: pytest.Config) -> None:
    option = config.option
    for marker in MARKERS:
        config.addinivalue_line("markers", marker)
    if (option.stage in ("processes", "long")) != bool(option.share or option.main_paths or option.changed):
        raise pytest.UsageError("the stages `processes` and `long`, and only these, take --share")
    if option.stage and option.markexpr == "not long":  # the default of pyproject.toml
        option.markexpr = ""
    option.quick |= option.stage == "quick"
    changed = [config.rootpath / each for each in option.changed.split(",") if each]
    config.stash[DUE] = Due(option.share, changed, option.main_paths)
    if option.quick and sys.platform == "linux":  # elsewhere, even the standard library asks programs about the system
        config.pluginmanager.register(ProcessGuard())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    stage = "quick" if config.option.quick else config.option.stage
    if collection_path.match("test_*.py") and not is_imported(collection_path, stage, config.stash[DUE]):
        return True
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    for cases in _group(items, lambda item: item.nodeid.partition("[")[0]):
        _mark_long_cases(cases)
        _find_main_path(cases)
    for tests in _group((item for item in items if item.get_closest_marker("long")), lambda item: item.path):
        _assign_shares(tests)
    config.stash[COLLECTED] = list(items)
    if stage := config.option.stage:
        _keep(config, items, lambda item: is_selected(item, stage, config.stash[DUE]))
    elif config.option.quick:
        _keep(config, items, is_quick)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    return _fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    return _fail_if_skipped((yield), collector.config)


def _keep(config: pytest.Config, items: list[pytest.Item], is_kept: Callable[[pytest.Item], bool]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if not is_kept(item)])
    items[:] = filter(is_kept, items)


def _is_due(module: Path, due: Due) -> bool:
    """Return whether the process tests of a module run. Its turn depends on nothing but its name."""
    turn = zlib.crc32(module.name.encode()) % len(TURNS)
    return turn in map(find_turn, due.shares) or any(map(module.is_relative_to, due.changed))


def _fail_if_skipped(report, config: pytest.Config):
    if config.option.stage and report.skipped and not hasattr(report, "wasxfail"):
        _, _, reason = report.longrepr
        if NOT_APPLICABLE not in reason:
            report.outcome = "failed"
            report.longrepr = f"{reason}\nA stage must not skip. Install this in .ci/run, or mark the test as `rare`."
    return report


def _group(items: Iterable[pytest.Item], key: Callable[[pytest.Item], Hashable]) -> list[list[pytest.Item]]:
    groups = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return list(groups.values())


def _mark_long_cases(cases: list[pytest.Item]) -> None:
    sample = cases[0].get_closest_marker("sample")
    count = sample.args[0] if sample else len(cases)
    kept = {index * len(cases) // count for index in range(count)}
    for index, case in enumerate(cases):
        if index not in kept or is_outside_ci(case):
            case.add_marker(pytest.mark.long)


def _find_main_path(cases: list[pytest.Item]) -> None:
    candidates = [case for case in cases if case.get_closest_marker("long") and not is_outside_ci(case)]
    for marker in cases[0].iter_markers("main_path"):
        wanted = marker.kwargs.items()
        matching = [case for case in candidates if all(case.callspec.params[name] == value for name, value in wanted)]
        for case in matching if wanted else matching[:1]:
            case.stash[IS_MAIN_PATH] = True


def _assign_shares(tests: list[pytest.Item]) -> None:
    """Deal a module's long tests to consecutive shares. No other module has any influence on the result."""
    position = zlib.crc32(tests[0].path.name.encode())
    for neighbours in _group(tests, _find_shared_parameters):
        count = math.ceil(len(neighbours) / GROUP_SIZE)
        for index, test in enumerate(neighbours):
            test.stash[SHARE] = SHARES[(position + index * count // len(neighbours)) % len(SHARES)]
        position += count


def _find_shared_parameters(item: pytest.Item) -> tuple[tuple[str, int], ...]:
    """Return the parameters of the fixtures that outlive a test. Tests that agree in them share one setup."""
    indices = item.callspec.indices if hasattr(item, "callspec") else {}
    fixtures = item._fixtureinfo.name2fixturedefs  # pytest has no public way to the scope of a fixture
    return tuple((name, index) for name, index in indices.items() if fixtures[name][-1].scope != "function")
