"""Examines the Python that a command starts, which need not be meshwit's own.

`command_lines` reads the arguments of an interpreter. `probing` starts it with `probe`, which describes the
installation and has `script_imports` read the command's scripts without running them.
"""
