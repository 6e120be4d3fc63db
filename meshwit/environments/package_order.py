"""Decides how many of a caller's packages a job takes along, and which go first."""

import enum
import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from packaging.utils import canonicalize_name

from meshwit.blob import size_text
from meshwit.environments.inventory import Inventory
from meshwit.model.display_text import list_some
from meshwit.model.sizes import parse_size

PACKAGE_BYTES_MAX: Final = 10**9
"""Wi-Fi of 50 Mbit/s carries this in three minutes, and it holds a usual scientific environment."""
LIMIT_VARIABLE: Final = "MESHWIT_PACKAGE_LIMIT"


class Need(enum.IntEnum):
    """How likely a job is to need a package. The lowest goes first."""

    USED = 0
    OPTIONAL = 1
    """It belongs to an extra of a used package, which may import it unasked."""
    UNKNOWN = 2


class PackageBudget(NamedTuple):
    """The bytes of packages that a job takes along, and the reason for leaving out one that does not fit."""

    size: int
    reason: str


def find_budget(variables: Mapping[str, str], room: int) -> PackageBudget:
    """Return the budget of a job with these variables, whose devices have this much room. Raises ValueError."""
    try:
        limit = parse_size(variables[LIMIT_VARIABLE]) if variables.get(LIMIT_VARIABLE) else PACKAGE_BYTES_MAX
    except ValueError as reason:
        raise ValueError(f"{LIMIT_VARIABLE}: {reason}") from None
    if room < limit:
        return PackageBudget(room, "a disk is too full")
    return PackageBudget(limit, f"{LIMIT_VARIABLE} allows {size_text(limit)}")


def rank_packages(inventory: Inventory, modules: Iterable[str], requirements: Iterable[str] = ()) -> dict[str, Need]:
    """Return the need for each installed package, given the top-level modules that a job imports."""
    used = [pin.name for pin in inventory.pin_packages(modules, requirements, {}).pins]
    lines = (line for name in used for line in inventory.packages[name].distribution.requires or ())
    extras = {canonicalize_name(re.split(r"[^\w.-]", line)[0]) for line in lines} & inventory.packages.keys()
    optional = [pin.name for pin in inventory.pin_packages((), extras, {}).pins]
    needs = dict.fromkeys(inventory.packages, Need.UNKNOWN)
    return needs | dict.fromkeys(optional, Need.OPTIONAL) | dict.fromkeys(used, Need.USED)


def describe_left_out(names: Mapping[str, list[str]]) -> str:
    """Complete "an item that needs ..." for the packages that are not sent, which are given by their reasons."""
    groups = "; ".join(f"{list_some(listed)}: {reason}" for reason, listed in names.items() if listed)
    return groups and f"a package that was not sent ({groups})"
