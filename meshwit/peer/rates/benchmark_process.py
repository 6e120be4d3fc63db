"""Benchmark one activity in a subprocess: ``python -m meshwit.peer.rates.benchmark_process NAME``. Started only by
`rates.isolated_benchmark`.

This runs outside the peer because controller code creates the benchmark's arguments, and may load a lot, be slow or
crash. It prints one line of JSON to stdout: a `Rate` or an error message. The process exits when stdin closes.
"""

import asyncio
import os
import sys
import threading

import msgspec

from meshwit.peer.rates.activity_rates import RateError
from meshwit.peer.rates.benchmark_runner import measure_alone
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import controller_versions
from meshwit.system.standard_streams import take_stdin


def main() -> None:
    """Measure the activity named on the command line."""
    answers = os.dup(sys.stdout.fileno())
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # a controller may print
    threading.Thread(target=_end_with_stdin, args=(take_stdin(),), daemon=True).start()
    try:
        registry = installed()
        found = registry.offer.activities.get(sys.argv[1])
        if found is None:
            raise RateError(f"there is no activity `{sys.argv[1]}`")
        version = controller_versions(registry).get(found.controller, "")
        answer = msgspec.json.encode(asyncio.run(measure_alone(registry, found.name, version)))
    except Exception as reason:  # a third-party controller can raise anything
        text = str(reason) if isinstance(reason, RateError) else f"{type(reason).__name__}: {reason}"
        answer = msgspec.json.encode(text)
    with open(answers, "wb") as stream:
        stream.write(answer + b"\n")


def _end_with_stdin(descriptor: int) -> None:
    os.read(descriptor, 1)
    os._exit(1)  # its worker process ends too, when its own stdin closes


if __name__ == "__main__":
    main()
