"""The environment variables of a task that runs the caller's software on another device."""

import os
from collections.abc import Mapping

from meshwit.system.known_tools import DEVICE_VARIABLES


def select_shared(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the caller's variables that its owner's other devices get."""
    return {name: value for name, value in variables.items() if not DEVICE_VARIABLES.matches(os.fsencode(name))}


def select_own(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of a device that its tasks keep."""
    return {name: value for name, value in variables.items() if DEVICE_VARIABLES.matches(os.fsencode(name))}
