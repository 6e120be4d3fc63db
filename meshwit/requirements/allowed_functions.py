"""Capabilities for the Python functions and pickles that a device's owner lets others run.

    python.functions      the packages, "numpy,scipy.signal"
    python.functions.X    one per package
    python.pickle         true if pickles are accepted

Anything not allowed is absent, so it meets no requirement.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from meshwit.lazy import is_installed

PICKLE: Final = "python.pickle"
SANDBOX: Final = "sandbox"
"""The tier of the sandbox in which the device runs other people's code."""
RUNS_CODE: Final = "runs_code"
"""Required by activities that run whatever their caller chooses. Leaders derive it; see `WorkerPeer.offered`."""
PLAIN: Final = "plain"
"""Marks the result of a pickled call that is itself no pickle: `(PLAIN, [header, *buffers])`."""
_NAMED: Final = re.compile(r"python\.(?:functions|pickle)\b[\w.]*")


def function_capabilities(functions: Sequence[str], *, pickle: bool) -> dict[str, object]:
    """The capabilities of a device that allows functions from these packages, and pickles if `pickle` is true.

    Only installed packages are included.
    """
    functions = [package for package in functions if is_installed(package.partition(".")[0])]
    found: dict[str, object] = {f"python.functions.{package}": True for package in functions}
    if functions:
        found["python.functions"] = ",".join(functions)
    if pickle:
        found[PICKLE] = True
    return found


def with_any_function(capabilities: Mapping[str, object], requirement: str) -> dict[str, object]:
    """The capabilities for a user who may run any function: every function capability in the requirement is true."""
    return {**capabilities, **dict.fromkeys(_NAMED.findall(requirement), True)}


def capabilities_for(module: str) -> list[str]:
    """The capabilities that each allow a module's functions."""
    parts = module.split(".")
    return [f"python.functions.{'.'.join(parts[:count])}" for count in range(1, len(parts) + 1)]


def requirement_for(module: str) -> str:
    """The requirement for running the functions of a module for others."""
    return " or ".join(capabilities_for(module))
