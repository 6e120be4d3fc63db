"""The surroundings of a command that its job finds on this device, as it would in processes of the command's own."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from typing import Final

import msgspec

from meshwit.system import SYSTEM

_OF_THE_PEER: Final = ("MESHWIT_", "PYTHON")
"""Beginnings of variables by which a peer has found what it offers."""
_OF_THE_PROCESS: Final = frozenset({"TZ", "TMPDIR", "TEMP", "TMP", "PWD", "OLDPWD", "SHLVL", "_"})
"""A job has one clock, that of its leader. Python keeps its temporary folder for good, and others tell of a shell."""


class Surroundings(msgspec.Struct, frozen=True):
    """They stay in the memory of the device's own peer: no record and no other device has them.

    Attributes:
        variables: of the environment.
        umask: permissions that new files do not get; None for those of the peer.
    """

    variables: dict[str, str] = {}
    umask: int | None = None

    def within(self, bytes_max: int) -> Surroundings:
        """These without the longest variables, as far as they are too long for so much JSON."""
        kept: dict[str, str] = {}
        for name, text in sorted(self.variables.items(), key=lambda each: len(each[1])):
            bytes_max -= len(json.dumps({name: text}))
            if bytes_max >= 0:
                kept[name] = text
        return Surroundings(kept, self.umask)

    def over(self, own: Mapping[str, str]) -> dict[str, str]:
        """The variables of a process with these on top; programs that it found are still found."""
        given = {
            name: text
            for name, text in self.variables.items()
            if not name.startswith(_OF_THE_PEER) and name not in _OF_THE_PROCESS
        }
        if "PATH" in given and "PATH" in own:
            folders = [*given["PATH"].split(os.pathsep), *own["PATH"].split(os.pathsep)]
            given["PATH"] = os.pathsep.join(dict.fromkeys(folders))
        return {**own, **{name: text for name, text in given.items() if _can_be_set(name, text)}}


def own_surroundings() -> Surroundings:
    """The surroundings of this process."""
    return Surroundings({name: text for name, text in os.environ.items() if _can_be_set(name, text)}, SYSTEM.umask())


def _can_be_set(name: str, text: str) -> bool:
    """False for what the system refuses, and for bytes that are no text."""
    return bool(name) and "=" not in name and not re.search("[\0\ud800-\udfff]", name + text)
