"""The records of the control route through which `meshwit install` asks about jobs and holds new ones back."""

from typing import Annotated, Final

import msgspec

ROUTE: Final = "packages"
HOLD_S: Final = 60.0
"""How long a hold lasts without renewal. Lower may end it while a device restarts; higher delays jobs for longer after
`meshwit install` was killed."""


class PackageQuery(msgspec.Struct, frozen=True):
    """Asks about import packages. `hold` begins or ends a hold on the owner's devices; None changes nothing."""

    packages: Annotated[list[Annotated[str, msgspec.Meta(max_length=200)]], msgspec.Meta(max_length=200)]
    hold: bool | None = None


class DependentJob(msgspec.Struct, frozen=True):
    """An unfinished job with its packages. The `id` and `label` are empty if the caller may not see them."""

    id: str
    label: str
    state: str
    submitter: str
    software: dict[str, str]
    builds: dict[str, str] = {}


class PackageReport(msgspec.Struct, frozen=True):
    """One peer's answer.

    Attributes:
        jobs: those that it leads or stores, and that use one of the packages.
        missing_modules: for each controller that it has loaded from them.
    """

    jobs: list[DependentJob] = []
    missing_modules: dict[str, list[str]] = {}
