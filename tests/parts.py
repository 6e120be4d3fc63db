"""Says which process tests and which stages of CI a changed file calls for.

The tables name only the closest tests. What they miss is found when its turn comes; see `tests/ci_plan.py`.
"""

from collections.abc import Iterable
from pathlib import PurePosixPath

EVERYTHING = "tests"
TESTS_OF_PARTS = {
    ".ci/run pyproject.toml .python-version": EVERYTHING,
    ".ci/passed.toml .github .gitignore LICENSE CHANGELOG.md": "",
    "README.md CONTRIBUTING.md docs examples": "examples test_docs.py",
    "benchmarks": "benchmarks",
    "editors meshwit/editor": "editor",
    "simulations": "simulations",
    "snakemake_executor_plugin_meshwit": "pipelines",
    "meshwit/*.py meshwit/py.typed meshwit/attempts meshwit/files meshwit/model meshwit/system": EVERYTHING,
    "meshwit/bench": "bench peer/rates",
    "meshwit/cli": "cli examples jobs pipelines programs",
    "meshwit/client": "cli client everyday jobs once pipelines programs peer/control",
    "meshwit/dht": "dht simulations",
    "meshwit/environments": "environments",
    "meshwit/gossip": "gossip mesh simulations",
    "meshwit/lang": "cli examples lang plugins",
    "meshwit/named_paths": "file_view programs workspace",
    "meshwit/page": "mesh peer/control",
    "meshwit/peer": "examiner exchange jobs mesh once peer released simulations systems",
    "meshwit/plugins": "examples plugins proof",
    "meshwit/programs": "everyday file_view once pipelines programs",
    "meshwit/pycall": "client environments file_view once",
    "meshwit/reporting": "cli jobs",
    "meshwit/requirements": "bench mesh",
    "meshwit/updates": "mesh",
    "meshwit/workspace": "everyday file_view jobs once programs released workspace",
}
"""Files and folders of the repository, and their tests below `tests`."""
PARTS_OF_STAGES = {
    "static": "meshwit simulations snakemake_executor_plugin_meshwit pyproject.toml .github",
    "installs": "pyproject.toml examples tests/first_steps.py",
    "meshes": "meshwit/peer/sched simulations",
    "site": "*.md docs meshwit/cli",
}


def find_tests(file: str) -> set[str] | None:
    """Return the folders and modules whose process tests a change of this file calls for. None if no rule has it."""
    path = PurePosixPath(file)
    if path.is_relative_to("tests"):
        if path.match("test_*.py"):
            return {file}
        return {"/".join(path.parent.parts[:2])}  # a helper serves the tests of its folder
    for parts, tests in TESTS_OF_PARTS.items():
        if _is_in(file, parts):
            return {EVERYTHING} if tests == EVERYTHING else {f"tests/{each}" for each in tests.split()}
    return None


def find_stages(files: Iterable[str]) -> set[str]:
    """Return the short stages that changes of these files call for."""
    return {stage for file in files for stage, parts in PARTS_OF_STAGES.items() if _is_in(file, parts)}


def _is_in(file: str, parts: str) -> bool:
    return any(PurePosixPath(file).full_match(part) or file.startswith(f"{part}/") for part in parts.split())
