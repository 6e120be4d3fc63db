"""Decides whether an attempt at a task counts, for commands, `Program.Run`, Python calls and activities. Core.

Theory of operation. Files can be rolled back, but a request cannot. So an attempt is a transaction only until it first
connects to another program, as in a database that makes a transaction irrevocable before it does I/O:

1. Whatever observes an attempt describes an obstacle as a `Discard`, which has a typed reason (`causes`).
2. Before its first connection, the attempt checks itself, and sends a `ConnectionClaim` to its job's leader (`claims`).
   A refusal is one more `Discard`. The scheduler grants an item's claim to one attempt only.
3. When the attempt has ended, `verdicts.judge` says whether it counts, is repeated, or fails.

Where a repeat runs is decided elsewhere: by `commits.rerun_placement` for commands, and by `StepRun` for other tasks.
"""
