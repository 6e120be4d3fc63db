"""The table of what each role may do in the mesh. Core."""

import enum
from typing import Final

GUEST_JOBS_MAX: Final = 3
"""Unfinished jobs of one guest."""


class MeshRole(enum.IntEnum):
    """A device's standing in the mesh. Each role includes the rights of those before it."""

    VIEWER = 0
    GUEST = 1
    """Unlike a viewer, it does not see other people's jobs."""
    MEMBER = 2
    TRUSTED = 3
    """Was invited without a role, and has the rights that all devices had before there were roles."""
    ADMIN = 4

    def __str__(self) -> str:
        return self.name.lower()

    def may(self, right: Right) -> bool:
        """True if this role has the right."""
        return self in _GRANTED_TO[right]

    def refusal(self, right: Right) -> str:
        """Why this role lacks the right; empty if it has it."""
        return "" if self.may(right) else f"a {self} may not {right.value}"


class Right(enum.Enum):
    """An action that depends on the role. Everyone may see and steer their own jobs."""

    SEE_ALL = "see other people's jobs"
    SUBMIT = "submit jobs"
    REPEAT = "schedule repeating jobs"
    STAND_BY = "store or take over other people's jobs"
    ADD_OWN_DEVICES = "add devices"
    LEND = "lend devices to other meshes"
    MANAGE = "invite, change or remove people and devices"
    STEER_LED = "steer other people's jobs that the device has taken over"
    STEER_ALL = "steer other people's jobs"


def _from(lowest: MeshRole) -> frozenset[MeshRole]:
    return frozenset(each for each in MeshRole if each >= lowest)


_GRANTED_TO: Final = {
    Right.SEE_ALL: _from(MeshRole.MEMBER) | {MeshRole.VIEWER},
    Right.SUBMIT: _from(MeshRole.GUEST),
    Right.REPEAT: _from(MeshRole.MEMBER),
    Right.STAND_BY: _from(MeshRole.MEMBER),
    Right.ADD_OWN_DEVICES: _from(MeshRole.MEMBER),
    Right.LEND: _from(MeshRole.MEMBER),
    Right.MANAGE: _from(MeshRole.TRUSTED),
    Right.STEER_LED: _from(MeshRole.TRUSTED),
    Right.STEER_ALL: _from(MeshRole.ADMIN),
}
