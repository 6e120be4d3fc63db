"""A pytest plugin that decides by their markers which tests each stage of `.ci/run` runs.

Quick tests belong to the stage `newest`. Long tests are divided into shares, and the stage `long` runs one share and
the main paths. Because a stage installs all that its tests need, a skipped test fails there.
"""

import functools
import math
import zlib
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from pathlib import Path
from typing import NoReturn

import pytest

ROOT = Path(__file__).parents[1]
SHARES = range(1, 25)
"""With fewer shares CI takes longer. With more, a broken long test stays unnoticed for more commits."""
GROUP_SIZE = 24
"""At most so many tests of a module go to one share. Smaller groups balance better, but each sets up the fixtures."""
SPECIAL_STAGES = ("lowest", "bpy", "torch")
"""These have environments of their own, and run the tests that name them in `also_in` or `only_in`."""
STAGES = ("newest", "long", *SPECIAL_STAGES)
OUTSIDE_CI = ("very_long", "rare")
NOT_APPLICABLE = "not applicable: "
MARKERS = (
    "long: takes more than a few seconds, so CI runs it only when its share is due",
    "sample(n): n of the cases run by default, and the others are `long`",
    "main_path(**parameters): every CI run includes the cases with these parameters, or else the first long case",
    "very_long: takes over five minutes, and is outside CI",
    "rare(system): needs a system that CI does not install, and is outside CI",
    "also_in(stage): also runs in the environment of this stage",
    "only_in(stage): in CI, only the environment of this stage can run it",
)

COLLECTED = pytest.StashKey[list[pytest.Item]]()
SHARE = pytest.StashKey[int]()
IS_MAIN_PATH = pytest.StashKey[bool]()


def skip_as_not_applicable(reason: str) -> NoReturn:
    """Skip a case that makes no sense for the system or version under test. CI accepts no other skips."""
    pytest.skip(NOT_APPLICABLE + reason)


@functools.cache
def draw_share(root: Path = ROOT) -> int:
    """Return the share of a commit, which its product code determines.

    So an export without Git draws the same share, and a commit that only repairs a failing test runs that test again.
    """
    checksum = 0
    for file in sorted(root.glob("meshwit/**/*.py")):
        checksum = zlib.crc32(file.read_bytes(), checksum)
    return SHARES[checksum % len(SHARES)]


def is_outside_ci(item: pytest.Item) -> bool:
    return any(map(item.get_closest_marker, OUTSIDE_CI))


def is_selected(item: pytest.Item, stage: str, share: int) -> bool:
    """Return whether a stage runs this test when this share is due."""
    if is_outside_ci(item):
        return False
    if marker := item.get_closest_marker("only_in"):
        return stage in marker.args
    is_long = item.get_closest_marker("long") is not None
    if stage == "newest":
        return not is_long
    if stage == "long":
        return is_long and (item.stash[SHARE] == share or IS_MAIN_PATH in item.stash)
    # The marker of a whole module leaves out its long tests.
    markers = item.own_markers if is_long else item.iter_markers()
    return any(marker.name == "also_in" and stage in marker.args for marker in markers)


def is_imported(file: Path, stage: str | None) -> bool:
    """Return whether a stage collects a module. Special stages lack the libraries that most modules import."""
    return stage not in SPECIAL_STAGES or f'_in("{stage}")' in file.read_text(encoding="utf-8")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stage", choices=STAGES, help="run the tests of this stage of CI, and fail instead of skipping")
    parser.addoption("--share", type=int, choices=SHARES, help="the share for `--stage long`; by default the commit's")


def pytest_configure(config: pytest.Config) -> None:
    for marker in MARKERS:
        config.addinivalue_line("markers", marker)
    if config.option.share and config.option.stage != "long":
        raise pytest.UsageError("--share needs --stage long")
    if config.option.stage and config.option.markexpr == "not long":  # the default of pyproject.toml
        config.option.markexpr = ""
    if config.option.stage == "long":
        config.option.share = config.option.share or draw_share()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if collection_path.match("test_*.py") and not is_imported(collection_path, config.option.stage):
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
        selected = {item for item in items if is_selected(item, stage, config.option.share)}
        config.hook.pytest_deselected(items=[item for item in items if item not in selected])
        items[:] = [item for item in items if item in selected]


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item):
    return _fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    return _fail_if_skipped((yield), collector.config)


def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    if share := config.option.share:
        terminalreporter.line(f"share {share} of {len(SHARES)}; to repeat it: pytest --stage long --share {share}")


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


if __name__ == "__main__":
    print(draw_share())
