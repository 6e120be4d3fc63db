"""Versions and builds of the packages that provide a job's types and activities. Core.

Other versions may produce different results or unreadable values. A leader therefore assigns tasks only to peers
with matching versions and builds, and a worker refuses steps that need others (the leader's information may be stale).
If the leader is lost, a peer with compatible newer versions may resume the job, but on its own only if the contents are
not known to differ.
"""

from collections.abc import Iterable, Mapping
from operator import eq
from typing import Final

import msgspec

from meshwit.events import OTHER_BUILD
from meshwit.plugins.builds import builds_differ
from meshwit.plugins.packages import can_run, package_of

type Software = dict[str, str]
"""Versions by package."""
type Builds = dict[str, str]
"""Builds by package, as far as they are known."""
_OWN: Final = package_of(__name__)
"""Any version of this package will do: linked peers have one protocol, and each reads the records of stored jobs."""


class ControllerVersion(msgspec.Struct, frozen=True):
    """Controller of an activity or type: its name between peers (`module:class`), and its version and build."""

    reference: str
    version: str
    build: str = ""

    @property
    def package(self) -> str:
        """The package that it comes from; all controllers of a package have one version."""
        return package_of(self.reference)


def installed_software(owners: Mapping[str, ControllerVersion]) -> Software:
    """Software of this device; `owners` has the controllers by activity name, or by `type` and the type's name."""
    return {owner.package: owner.version for owner in owners.values()}


def required_software(names: Iterable[str], owners: Mapping[str, ControllerVersion]) -> Software:
    """Software that these activities and types come from."""
    return installed_software(_select(names, owners))


def installed_builds(owners: Mapping[str, ControllerVersion]) -> Builds:
    """The builds of this device's `installed_software`."""
    return {owner.package: owner.build for owner in owners.values() if owner.build}


def required_builds(names: Iterable[str], owners: Mapping[str, ControllerVersion]) -> Builds:
    """The builds of the `required_software`."""
    return installed_builds(_select(names, owners))


def list_other_builds(here: Mapping[str, str], wanted: Mapping[str, str]) -> list[str]:
    """The packages whose contents are known to differ from those that are wanted, whatever their versions."""
    return sorted(package for package, build in wanted.items() if builds_differ(here.get(package, ""), build))


def _select(names: Iterable[str], owners: Mapping[str, ControllerVersion]) -> dict[str, ControllerVersion]:
    found = (owners.get(name) or owners.get(f"type {name}") for name in names)
    return {owner.reference: owner for owner in found if owner is not None}


def describe_mismatch(
    here: Mapping[str, str],
    wanted: Mapping[str, str],
    builds: tuple[Mapping[str, str], Mapping[str, str]] = ({}, {}),
    *,
    or_newer: bool = False,
) -> str:
    """Describe how the software differs from what is wanted; empty if it matches.

    Args:
        builds: those of `here`, and those of `wanted`.
        or_newer: accept compatible newer versions.
    """
    reasons = []
    for package, version in sorted(wanted.items()):
        if package == _OWN:
            continue
        there = here.get(package)
        if there is None:
            reasons.append(f"has no {package}")
        elif not (can_run if or_newer else eq)(there, version):
            reasons.append(f"has {package} {there}, the job wants {version}")
        elif there == version and builds_differ(*(each.get(package, "") for each in builds)):
            reasons.append(f"{OTHER_BUILD} {package} {version}")
    return " and ".join(reasons)
