"""Limits that keep a script from hanging or exhausting the peer that leads it."""

import sys

import msgspec


class JobLimits(msgspec.Struct, frozen=True):
    """Limits for one run of a job at its leader.

    Attributes:
        steps: statements and control flow operations. An infinite loop fails after this many, about 20 s. Too low
            stops valid loops; too high lets a mistake occupy the leader longer.
        steps_per_turn: steps without a command (1 to 20 ms) before yielding to other jobs.
        job_depth: depth of nested job calls.
        branches: concurrent branches per parallel block; the rest wait.
        items_held: collection items and string lengths held in variables at once: about 2 GB. Too
            low stops valid jobs; too high lets one script exhaust its leader.
        array_bytes: size of the matrices, vectors and bytes held at once. A peer sets it from its memory.
        trace_texts, trace_characters: count and total length of messages kept for the outcome. Watchers also get
            the rest. If higher, the outcome does not fit in the job's final message.
    """

    steps: int = 10_000_000
    steps_per_turn: int = 1_000
    job_depth: int = 100
    branches: int = 256
    items_held: int = 50_000_000
    trace_texts: int = 100_000
    trace_characters: int = 50_000_000
    array_bytes: int = sys.maxsize


DEFAULT_LIMITS = JobLimits()
