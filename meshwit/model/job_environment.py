"""Pass a command's environment to its job on this device, as if the job ran in the command's own processes."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from typing import Final

import msgspec

from meshwit.system import SYSTEM

IN_RUN_VARIABLE: Final = "MESHWIT_IN_RUN"
"""Set for a program that occupies slots, and so must not wait for others."""
_OF_THE_PEER: Final = ("MESHWIT_", "PYTHON")
"""Prefixes of the variables that determine what a peer offers."""
_OF_THE_PROCESS: Final = frozenset({"TZ", "TMPDIR", "TEMP", "TMP", "PWD", "OLDPWD", "SHLVL", "_"})
"""Not passed on: a job uses its leader's clock, Python caches its temporary folder, and the rest describe a shell."""


class CallerEnvironment(msgspec.Struct, frozen=True):
    """A command's environment. Kept only in the local peer's memory, never recorded or sent to other devices.

    Attributes:
        variables: environment variables.
        umask: file mode mask; None for the peer's.
    """

    variables: dict[str, str] = {}
    umask: int | None = None

    def within(self, bytes_max: int) -> CallerEnvironment:
        """Drop the longest variables until the rest fit in `bytes_max` of JSON."""
        kept: dict[str, str] = {}
        for name, text in sorted(self.variables.items(), key=lambda each: len(each[1])):
            bytes_max -= len(json.dumps({name: text}))
            if bytes_max >= 0:
                kept[name] = text
        return CallerEnvironment(kept, self.umask)

    def over(self, own: Mapping[str, str]) -> dict[str, str]:
        """Overlay these variables on a process's, keeping the programs on its path reachable."""
        given = {
            name: text
            for name, text in self.variables.items()
            if not name.startswith(_OF_THE_PEER) and name not in _OF_THE_PROCESS
        }
        if "PATH" in given and "PATH" in own:
            folders = [*given["PATH"].split(os.pathsep), *own["PATH"].split(os.pathsep)]
            given["PATH"] = os.pathsep.join(dict.fromkeys(folders))
        return {**own, **{name: text for name, text in given.items() if _can_be_set(name, text)}}


def current_environment() -> CallerEnvironment:
    """The environment of this process."""
    return CallerEnvironment(
        {name: text for name, text in os.environ.items() if _can_be_set(name, text)}, SYSTEM.umask()
    )


def _can_be_set(name: str, text: str) -> bool:
    """False for variables that the system rejects, or that contain undecodable bytes."""
    return bool(name) and "=" not in name and not re.search("[\0\ud800-\udfff]", name + text)
