"""Reads the inline metadata of a script (PEP 723)."""

from itertools import takewhile
from pathlib import Path
from typing import Final

import msgspec

from meshwit.environments.descriptions import DeclaredNeeds
from meshwit.lazy import lazy_module

requirements = lazy_module("packaging.requirements")
specifiers = lazy_module("packaging.specifiers")
_START: Final = "# /// script"
_END: Final = "# ///"


class _Metadata(msgspec.Struct, rename="kebab"):
    dependencies: tuple[str, ...] = ()
    requires_python: str = ""


def read_metadata(script: Path) -> DeclaredNeeds:
    """The needs that a script declares, if any. Raises OSError and ValueError."""
    lines = script.read_text(encoding="utf-8-sig", errors="replace").split("\n")
    if _START not in lines:
        return DeclaredNeeds()
    block = list(takewhile(lambda line: line[:2] in ("#", "# "), lines[lines.index(_START) + 1 :]))
    end = max((at for at, line in enumerate(block) if line == _END), default=0)  # an unclosed block is ignored
    try:
        found = msgspec.toml.decode("\n".join(line[2:] for line in block[:end]), type=_Metadata)
        needed = tuple(str(requirements.Requirement(each)) for each in found.dependencies)
        return DeclaredNeeds(needed, str(specifiers.SpecifierSet(found.requires_python)))
    except (msgspec.MsgspecError, ValueError) as reason:
        raise ValueError(f"the metadata of {script} is invalid: {str(reason).splitlines()[0]}") from None
