"""`meshwit each --cache` after one input has changed: `python -m benchmarks.run_cache`, on Linux as root.

Two hosts have one slot each, and no shared disk. The first job runs once, and the later one in every round.
"""

import argparse
import json
import statistics
import time

from benchmarks.ratio import Verdict, at_most, main, seconds_text
from tests.file_view.user_hosts import desk_of
from tests.programs.hosts import Shell

INPUTS = 200
JOB = "each --cache --json 'sleep 1; sort {} > {.}.out' ::: *.in"


def _time_job(shell: Shell) -> tuple[float, int]:
    """The seconds, and the number of runs that were computed."""
    started = time.perf_counter()
    rows = shell(JOB).stdout.splitlines()
    return time.perf_counter() - started, sum(json.loads(row)["device"] != "cache" for row in rows)


def one_changed_input(options: argparse.Namespace) -> list[Verdict]:
    with desk_of(2, "--slots", "1") as desk:
        shell = desk.shell("work")
        shell(f"for n in $(seq {INPUTS}); do seq $n 2000 > $n.in; done")
        first_s, later = _time_job(shell)[0], []
        for number in range(options.rounds):
            shell(f"touch *.in; echo {number} >> {INPUTS // 2}.in")
            later.append(_time_job(shell))
        shell('for file in *.in; do sort $file | cmp - "${file%.in}.out" || exit 1; done')
    later_s = statistics.median(seconds for seconds, _ in later)
    print(f"{INPUTS} runs of 1 s: {seconds_text(first_s)}; after one change: {seconds_text(later_s)}\n")
    return [
        at_most("computed after one input has changed", 1, max(count for _, count in later), "runs"),
        at_most("time of that job, over the first one's", 5, 100 * later_s / first_s, "%"),
    ]


if __name__ == "__main__":
    main([one_changed_input], __doc__)
