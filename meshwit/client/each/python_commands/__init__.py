"""Lets a command that starts Python bring its packages to the owner's devices that use copies.

`calls` finds the interpreter in a command, and `offer` probes it and adds its description to a stream.
The devices build as they do for an `Executor`, and `plugins.programs.python_runs` starts the command there.
"""
