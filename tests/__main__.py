"""All checks of the project, one after another: `python -m tests`. The same here, in CI and in the README.

Arguments go to pytest: `python -m tests -k video`. Ends with the first check that fails.

`python -m tests --long` runs the rest: repetitions, slow scenarios, Windows under Wine and ARM64 under qemu. It takes
several hours, needs an otherwise idle machine, and continues after a failure.
"""

import os
import subprocess
import sys
from datetime import date

CORES = os.cpu_count() or 1
WORKERS = min(6, CORES + 1)
"""One more than there are cores, because many tests wait for timeouts."""
PYTEST = ("pytest", "-q", "-n", str(WORKERS), "--dist", "loadfile", "--max-worker-restart", "0")
STYLE_CHECKS = (("ruff", "check", "."), ("ruff", "format", "--check", "."))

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


def start(tool: str, *arguments: str, stdout: int | None = None) -> subprocess.Popen[bytes]:
    """Start one check. It may write bytecode, because the tests start thousands of Python processes."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    print(f"== {tool} {' '.join(arguments)}", flush=True)
    return subprocess.Popen([sys.executable, "-m", tool, *arguments], env=environment, stdout=stdout)


def main() -> int:
    """Run every check; the exit code of the first that fails."""
    extra = sys.argv[1:]
    if "--long" in extra:
        extra.remove("--long")
        codes = [start(*check, *(extra if check[0] == "pytest" else ())).wait() for check in LONG_CHECKS]
        return next(filter(None, codes), 0)
    for check in STYLE_CHECKS:
        if code := start(*check).wait():
            return code
    # mypy leaves a core idle. A collection uses it to compile the test modules, which every worker would do otherwise.
    with start("pytest", "--collect-only", *extra, stdout=subprocess.DEVNULL):
        code = start("mypy").wait()
    return code or start(*PYTEST, "--durations", "10", *extra).wait()


if __name__ == "__main__":
    sys.exit(main())
