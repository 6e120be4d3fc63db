"""Confines a command: a read-only system, its inputs, a scratch folder, and nothing else.

`policy` says what is allowed, and `tiers` how each mechanism enforces it. `warden` is the process outside the sandbox
that starts the command, watches its limits and removes all that it leaves.
"""
