"""Time and costs of failover: `python -m benchmarks.failover`.

Each peer is a process of its own, `meshwit up` on this device with one slot, and tasks sleep: the time and the repeated
work of a takeover are measured, not the speed of computation. A killed peer is lost with its worker processes; a frozen
one stands for a pulled cable. Another peer, which is not lost, follows the job. The official figures come from
`--runs 100 --minutes 60` while nothing else runs.
"""

import argparse
import json
import os
import platform
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from benchmarks.failover import costs, losses, soak
from benchmarks.failover.figures import Figure, figure, table
from benchmarks.options import end_on_signals, names
from meshwit.peer.control.api import PeerError

CASES = (*losses.LOSSES, "safety", "soak")


def options_of(words: Sequence[str] | None = None) -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cases", type=names(CASES), default=list(CASES), help=",".join(CASES))
    parser.add_argument("--runs", type=int, default=10, help="number of losses of each kind")
    parser.add_argument("--peers", type=int, default=8, help="number of peers, of which some are lost")
    parser.add_argument("--items", type=int, default=400, help="items of the job in which peers are lost")
    parser.add_argument("--item-ms", type=float, default=100.0, help="duration of each of these items")
    parser.add_argument("--rounds", type=int, default=7, help="rounds that measure the costs of standbys")
    parser.add_argument("--tasks", type=int, default=1000, help="tasks of 10 ms in each of these rounds")
    parser.add_argument("--noops", type=int, default=100_000, help="tasks that do nothing in each of these rounds")
    parser.add_argument("--minutes", type=float, default=10.0, help="duration of the soak test with small jobs")
    parser.add_argument("--jobs", type=int, default=0, help="number of small jobs, instead of a duration")
    parser.add_argument("--kills", type=float, default=0.1, help="share of small jobs in which a worker is killed")
    parser.add_argument("--keep-s", type=float, default=10.0, help="seconds for which outcomes of small jobs are kept")
    parser.add_argument("--patience", type=float, default=120.0, help="seconds until a job counts as hanging")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="leave homes, logs and notes in this folder")
    parser.add_argument("--out", type=Path, metavar="FILE", help="write all measured values to this file, as JSON")
    return parser.parse_args(words)


def one_case(case: str, options: argparse.Namespace) -> tuple[list[Figure], list[dict[str, Any]]]:
    """Figures of a case, with the raw results."""
    if case in losses.LOSSES:
        return losses.measure(losses.LOSSES[case], options)
    return costs.measure(options) if case == "safety" else soak.measure(options)


def main() -> int:
    """Measure the chosen cases; returns 1 if a job did not end with the right outcome."""
    options = options_of()
    end_on_signals()
    figures: list[Figure] = []
    raw: dict[str, list[dict[str, Any]]] = {}
    try:
        for case in options.cases:
            try:
                found, raw[case] = one_case(case, options)
            except (TimeoutError, RuntimeError, PeerError) as reason:
                found = [figure(case, str(reason)[:90], "failed")]
            figures += found
            print(f"{table(found)}\n", flush=True)
    except KeyboardInterrupt:
        print("interrupted: these are the results so far", file=sys.stderr)
    if len(options.cases) > 1:
        print(table(figures))
    if options.out is not None:
        asked = {key: str(value) if isinstance(value, Path) else value for key, value in vars(options).items()}
        about = {
            "options": asked,
            "cores": os.cpu_count(),
            "platform": platform.platform(),
            "python": platform.python_version(),
            "figures": figures,
            "runs": raw,
        }
        options.out.write_text(json.dumps(about, indent=1))
    return int(any(each["measured"] == "failed" for each in figures))


if __name__ == "__main__":
    sys.exit(main())
