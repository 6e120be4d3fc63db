"""Limits that keep a script from hanging or exhausting the peer that leads it."""

from __future__ import annotations

import sys

import msgspec


class JobLimits(msgspec.Struct, frozen=True):
    """Limits of one run of a job at its leader.

    Attributes:
        steps: statements and operations of control flow. An endless loop fails after so many, about 20 s. Too low
            stops correct loops; too high lets a mistake occupy the leader for longer.
        steps_per_turn: steps without a wish, 1 to 20 ms, after which other jobs have a turn.
        job_depth: depth of jobs that call jobs.
        branches: branches of one parallel block that run at a time; the rest wait.
        items_held: items of collections, and texts by their length, that variables hold at a time: about 2 GB. Too
            low stops correct jobs; too high lets one script exhaust its leader.
        array_bytes: of the matrices, vectors and bytes that variables hold at a time. A peer sets it by its memory.
        trace_texts, trace_characters: texts kept for the outcome, and their length in all. Watchers get further ones
            too. Higher, and the outcome does not fit into the message that ends a job.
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
