"""All comparisons with other tools, with a table of their targets: `python -m benchmarks`."""

from benchmarks.arrays import doubled_arrays
from benchmarks.call_latency import call_latency
from benchmarks.noop_tasks import noop_tasks
from benchmarks.ratio import main
from benchmarks.startup import startup

if __name__ == "__main__":
    main([noop_tasks, call_latency, doubled_arrays, startup], __doc__)
