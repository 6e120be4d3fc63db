"""The README's command, `python -m tests`: ruff and the quick tier. It ends with the first check that fails.

Arguments go to pytest: `python -m tests -k video`.

`python -m tests --long` runs everything: also mypy, all other tests, simulations, Windows under Wine and ARM64 under
qemu. It takes several hours, needs an otherwise idle machine, and continues after a failure.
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
    *STYLE_CHECKS,
    ("mypy",),
    (*PYTEST, "-m", ""),
    ("tests.systems", "android"),
    ("tests.systems", "arm"),
    ("tests.systems", "windows", "--full"),
    ("simulations", "--processes", str(CORES)),
    ("simulations", "takeover", "takeover-once", "takeover-people", *SEEDS, "2000"),
    ("simulations", "leader-dies", "cable-pulled", "half-die", *SEEDS, "200"),
    ("benchmarks.failover", "--runs", "30", "--minutes", "15"),
)


def run(tool: str, *arguments: str) -> int:
    """Run one check. It may write bytecode, because the tests start thousands of Python processes."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    print(f"== {tool} {' '.join(arguments)}", flush=True)
    return subprocess.call([sys.executable, "-m", tool, *arguments], env=environment)


def main() -> int:
    """Run every check; the exit code of the first that fails."""
    extra = sys.argv[1:]
    if "--long" in extra:
        extra.remove("--long")
        codes = [run(*check, *(extra if check[0] == "pytest" else ())) for check in LONG_CHECKS]
        return next(filter(None, codes), 0)
    for check in STYLE_CHECKS:
        if code := run(*check):
            return code
    return run(*PYTEST, "--quick", "--durations", "10", *extra)


if __name__ == "__main__":
    sys.exit(main())
