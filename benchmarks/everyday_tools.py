"""How much of a job a warm second device does: `python -m benchmarks.everyday_tools [TOOL...]`, on Linux as root.

Each device has one slot, and the second has only meshwit. A job grows until it takes `JOB_S`, with default settings.
"""

import math
import sys
import time

from tests.everyday.projects import Project
from tests.everyday.tools import TOOLS
from tests.file_view.user_hosts import desk_of

JOB_S = 30.0
FIRST_INPUTS = 6


def measure(project: Project) -> str:
    """Return the cells of a tool's row."""
    count = FIRST_INPUTS
    project.run("--requires 'not home'")
    while True:
        began = time.perf_counter()
        job = project.run()
        if (seconds := time.perf_counter() - began) >= JOB_S:
            runs = job.devices.total()
            print(job.messages, file=sys.stderr)
            return f"{runs} | {seconds:.0f} s | {job.devices['d1'] / runs:.0%} | {job.repeats}"
        more = math.ceil(count * 1.3 * JOB_S / max(1.0, seconds - 1.0))  # about a second does not grow with the job
        project.add_inputs(count + 1, more)
        count = more


def main() -> None:
    print("| tool | runs | job | on the second device | repeats |\n|---|---|---|---|---|")
    with desk_of(2, "--slots", "1") as desk:
        for name in sys.argv[1:] or TOOLS:
            project = Project(desk, name, TOOLS[name], FIRST_INPUTS)
            with project.other_programs():
                print(f"| {name} | {measure(project)} |", flush=True)


if __name__ == "__main__":
    main()
