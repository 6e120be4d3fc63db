"""Comparison of meshwit with other systems, on four machines of different speeds: `python -m benchmarks.versus`.

The machines are emulated by four workers of one slot, whose tasks sleep for their work divided by the machine's speed.
So the distribution of work and its costs are compared, not the speed of computation. The case `arrays` has no machines:
it compares how fast large values go to the workers and back; for meshwit once between peers of one device, and once
over links alone, as between devices. The systems take turns in one run, each freshly started and warmed up, and every
other round has the reverse order. Systems that are not installed are skipped; the extra `versus` installs those on
PyPI. The official figures come from `--seconds 20 --rounds 5`.

Every system is timed at its caller, from the submission to the last result. The exit status is 1 after a wrong result,
an impossible time, or a case that meshwit did not finish.
"""

import argparse
import json
import os
import platform
import sys
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from benchmarks.options import end_on_signals, names
from benchmarks.versus.cases import CASES, SPEEDS, Case, ideal, reject_impossible, works
from benchmarks.versus.contest import contestant, play
from benchmarks.versus.systems import SYSTEMS, missing
from benchmarks.versus.table import draw, row_of, table

STRATEGIES = ("", "Queued", "Balanced")
"""Strategies of meshwit; the empty one is the default, which is adaptive."""
Results = dict[tuple[str, str], list[dict[str, Any]]]


def one_round(system: str, cases: Sequence[Case], seconds: float, results: Results) -> None:
    """Play each case on a fresh start of the system, so that no case inherits processes or state from another."""
    for case in cases:
        if SYSTEMS[system].only and case.name not in SYSTEMS[system].only:
            continue
        for variant in STRATEGIES if case.variants and system == "meshwit" else ("",):
            try:
                with contestant(system) as made:
                    result = play(made, case, seconds, variant)
            except RuntimeError as reason:
                result = {"failed": str(reason)}
            result = reject_impossible(result, case, seconds, loses_machines=SYSTEMS[system].loses_machines)
            label = f"{system} {variant}".strip()
            results[case.name, label].append(result)
            brief = {key: value for key, value in result.items() if key != "latencies"}
            print(f"{label}: {case.title}: {brief}", file=sys.stderr, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cases", type=names(list(CASES)), default=list(CASES), help=",".join(CASES))
    parser.add_argument("--systems", type=names(list(SYSTEMS)), default=list(SYSTEMS), help=",".join(SYSTEMS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5.0, help="ideal duration of the work")
    parser.add_argument("--out", type=Path, metavar="FOLDER", help="write versus.json and versus.png to this folder")
    options = parser.parse_args()
    end_on_signals()
    systems = []
    for name in options.systems:
        if requirement := missing(name):
            print(f"{name} is skipped: {requirement} is not installed", file=sys.stderr)
        else:
            systems.append(name)
    cases = [CASES[name] for name in options.cases]
    results: Results = defaultdict(list)
    try:
        for number in range(options.rounds):
            for system in reversed(systems) if number % 2 else systems:
                one_round(system, cases, options.seconds, results)
    except KeyboardInterrupt:
        print("interrupted: these are the results so far", file=sys.stderr)
    rows = [
        row_of(CASES[case], label, ideal(CASES[case], works(CASES[case], options.seconds)), found)
        for (case, label), found in results.items()
    ]
    print(table(rows))
    if options.out is not None:
        options.out.mkdir(parents=True, exist_ok=True)
        about = {
            "seconds": options.seconds,
            "rounds": options.rounds,
            "speeds": SPEEDS,
            "cores": os.cpu_count(),
            "platform": platform.platform(),
            "python": platform.python_version(),
            "rows": rows,
        }
        (options.out / "versus.json").write_text(json.dumps(about, indent=1))
        if not draw(rows, options.out / "versus.png"):
            print("no picture: matplotlib is not installed, or nothing was measured", file=sys.stderr)
    is_invalid = any(result.get("invalid") for found in results.values() for result in found)
    sys.exit(is_invalid or any(row["lost"] for row in rows if row["system"].startswith("meshwit")))


if __name__ == "__main__":
    main()
