"""Choose the Blender version for a scene: the one that saved it, or the next newer one on any device.

All frames normally use one version, since versions may render differently and make a video flicker.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from meshwit.plugins.blender.installations import INSTALL
from meshwit.requirements.expressions import parse_requirement

_VERSION: Final = re.compile(r"blender\.(\d+)\.(\d+)")
DRAWN_BY_DEVICE: Final = frozenset({"eevee", "workbench"})
"""Engines that are unavailable without a GPU."""
Version = tuple[int, int]


def versions_for(saved_by: Version, needs: Sequence[str], devices: Mapping[str, Mapping[str, object]]) -> list[Version]:
    """The versions that can render a scene, the best one first.

    Args:
        saved_by: the version that saved the scene.
        needs: features of Blender that it uses.
        devices: their capabilities, by name.

    Raises:
        ValueError: no device can, and what each has.
    """
    there = sorted({version for each in devices.values() for version in versions_in(each) if version >= saved_by})
    wanted = {version: parse_requirement(requirement([version], needs)) for version in there}
    found = [version for version in there if any(wanted[version].met_by(each) for each in devices.values())]
    if found:
        return found
    least = "Blender {}.{} or newer".format(*saved_by) + (f" with {' and '.join(needs)}" if needs else "")
    owned = "; ".join(f"{name} has {_describe_versions(capabilities)}" for name, capabilities in devices.items())
    drawn = DRAWN_BY_DEVICE.intersection(needs) if there else ()
    advice = f"{min(drawn)} needs a GPU or a display" if drawn else f"To get it: {INSTALL}"
    raise ValueError(f"the scene needs {least}: {owned}. {advice}; peers look for it as they start")


def versions_in(capabilities: Mapping[str, object]) -> list[Version]:
    """The versions of Blender on a device, the oldest first."""
    found = filter(None, map(_VERSION.fullmatch, capabilities))
    return sorted((int(each[1]), int(each[2])) for each in found)


def name_of(version: Version) -> str:
    """The capability of a device that has this version."""
    return "blender.{}.{}".format(*version)


def requirement(versions: Sequence[Version], needs: Sequence[str]) -> str:
    """The requirement for a device that renders with one of these versions."""
    named = [" and ".join([name_of(each), *(f"{name_of(each)}.{need}" for need in needs)]) for each in versions]
    return " or ".join(f"({each})" for each in named)


def _describe_versions(capabilities: Mapping[str, object]) -> str:
    versions = versions_in(capabilities)
    if not versions:
        return "none"
    name = name_of(versions[-1])
    features = [each.removeprefix(f"{name}.") for each in capabilities if each.startswith(f"{name}.")]
    return f"{capabilities[name]}" + (f" with {', '.join(features)}" if features else "")
