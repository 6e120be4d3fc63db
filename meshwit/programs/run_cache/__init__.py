"""`--cache`: restores the result of an earlier run whose inputs were the same.

A worker traces the run, `dependencies` turns the trace into the conditions of an entry, and `matching` checks those.
All but the tracing happens on the caller's device. A restored result is validated and applied like any reply.
"""
