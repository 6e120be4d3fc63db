"""Benchmark process entry point: ``python -m meshwit.bench.probe_process``, started by `probe_pool`.

Reads commands from stdin and writes results to stdout, as JSON lines. Reports ready after imports and warm-up, and
exits when stdin closes.
"""

import sys
from typing import Any, Final

import msgspec

from meshwit.bench.probe_workload import Mix, copy_rounds, measure_rounds

READY: Final = "ready"


class Compute(msgspec.Struct, frozen=True, tag=True):
    """Measure CPU work; the result is units per second for each round."""

    count: int
    round_s: float
    limit_s: float


class Copy(msgspec.Struct, frozen=True, tag=True):
    """Measure memory copies; the result is GB/s for each."""

    array_bytes: int
    count: int
    limit_s: float


Order = Compute | Copy


def run_probe(order: Order, mix: Mix) -> list[float]:
    """Run a command and return the rate of each round."""
    match order:
        case Compute(count=count, round_s=round_s, limit_s=limit_s):
            return measure_rounds(mix.unit, count, round_s, limit_s)
        case Copy(array_bytes=array_bytes, count=count, limit_s=limit_s):
            return copy_rounds(array_bytes, count, limit_s)


def main() -> None:
    """Run commands until stdin closes."""
    mix = Mix()
    mix.unit()
    _send(READY)
    decoder: Any = msgspec.json.Decoder(Order)
    for line in sys.stdin.buffer:
        _send(run_probe(decoder.decode(line), mix))


def _send(what: object) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(what) + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
