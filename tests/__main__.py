"""All checks of the project, one after another: `python -m tests`. The same here, in CI and in the README.

Arguments go to pytest: `python -m tests -k video`. Ends with the first check that fails.

`python -m tests --long` runs the rest: repetitions, slow scenarios, Windows under Wine and ARM64 under qemu. It takes
several hours, needs an otherwise idle machine, and continues after a failure.
"""

import os
import subprocess
import sys
import tempfile
from datetime import date
from pathlib import Path

CORES = os.cpu_count() or 1
WORKERS = min(6, CORES + 1)
"""One more than there are cores, because many tests wait for timeouts."""
PYTEST = ("pytest", "-q", "-n", str(WORKERS), "--dist", "loadfile", "--max-worker-restart", "0")
CHECKS = (
    ("ruff", "check", "."),
    ("ruff", "format", "--check", "."),
    ("mypy",),
    (*PYTEST, "--durations", "10"),
)

SEEDS = ("--seed", str(date.today().toordinal() * 10_000), "--processes", str(CORES), "--seeds")
"""Each day plays seeds of its own; the printed command plays them again."""
LONG_CHECKS = (
    (*PYTEST, "-m", "long"),
    ("tests.systems", "android"),
    ("tests.systems", "arm"),
    ("tests.systems", "windows", "--full"),
    ("simulations", "--processes", str(CORES)),
    ("simulations", "takeover", "takeover-once", "takeover-people", *SEEDS, "2000"),
    ("simulations", "leader-dies", "cable-pulled", "half-die", *SEEDS, "200"),
    ("benchmarks.failover", "--runs", "30", "--minutes", "15"),
)


def run(tool: str, *arguments: str) -> int:
    """Run one check; its exit code.

    The tests start thousands of Python processes. They find compiled modules even where none may be written beside the
    sources.
    """
    compiled = Path(tempfile.gettempdir()) / f"meshwit-tests-compiled-{Path.home().name}"  # others cannot write there
    environment = os.environ | {"PYTHONPYCACHEPREFIX": str(compiled)}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    print(f"== {tool} {' '.join(arguments)}", flush=True)
    return subprocess.call([sys.executable, "-m", tool, *arguments], env=environment)


def main() -> int:
    """Run every check; the exit code of the first that fails."""
    extra = sys.argv[1:]
    if "--long" in extra:
        extra.remove("--long")
        codes = [run(*check, *(extra if check[0] == "pytest" else ())) for check in LONG_CHECKS]
        return next(filter(None, codes), 0)
    for check in CHECKS:
        if code := run(*check, *(extra if check[0] == "pytest" else ())):
            return code
    return 0


if __name__ == "__main__":
    sys.exit(main())
