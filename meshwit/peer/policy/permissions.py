"""The table of what one device may do on another. Core.

Workers look up the leader of a step; leaders look up the workers that they send to.
"""

import enum
from functools import cache
from typing import Final


class Relation(enum.Flag):
    """How another device relates to this one. Several can hold at once."""

    SAME_OWNER = enum.auto()
    SELF = enum.auto()
    OWN_LINK = enum.auto()
    """It is this device, working for one of its shared links that has full access."""
    PICKLES_ALLOWED = enum.auto()
    """This device was started with `--allow-pickle`."""


class Permission(enum.Enum):
    """What a device may do here. Every member may run activities, and the functions that the owner has listed."""

    USE_LOCAL_FILES = enum.auto()
    """Run `local` activities in the folders that its job names."""
    RUN_ANY_CODE = enum.auto()
    """Call any function, and run scripts that are embedded in scenes."""
    SEND_PICKLES = enum.auto()
    """Have this device load its pickles, as calls or as results. A pickle can run any code."""
    SHARE_ENVIRONMENT = enum.auto()
    """Exchange the caller's environment variables, which may hold secrets."""


GRANTED_TO: Final = {
    Permission.USE_LOCAL_FILES: Relation.SELF | Relation.OWN_LINK,
    Permission.RUN_ANY_CODE: Relation.SELF | Relation.SAME_OWNER,
    Permission.SEND_PICKLES: Relation.SELF | Relation.SAME_OWNER | Relation.PICKLES_ALLOWED,
    Permission.SHARE_ENVIRONMENT: Relation.SELF | Relation.SAME_OWNER,
}


@cache
def permissions_of(
    *, is_self: bool = False, same_owner: bool = False, own_link: bool = False, pickles_allowed: bool = False
) -> frozenset[Permission]:
    """The permissions of a member with these relations."""
    relations = {
        Relation.SELF: is_self,
        Relation.SAME_OWNER: same_owner,
        Relation.OWN_LINK: own_link,
        Relation.PICKLES_ALLOWED: pickles_allowed,
    }
    return frozenset(each for each, granted in GRANTED_TO.items() if any(relations[one] for one in granted))
