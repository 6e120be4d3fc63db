"""Lists of frames as text."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

from meshwit.plugins.blender.scene_types import ScenePlanValue

FRAME_MAX: Final = 1_048_574
"""Blender's limit."""


def parse_frames(text: str) -> list[int]:
    """Frame numbers of `10-50,80`. Raises ValueError."""
    found: dict[int, None] = {}
    listed = 0
    for part in filter(None, text.split(",")):
        first, dash, last = part.strip().partition("-")
        if (
            not first.isdecimal()
            or (dash and not last.isdecimal())
            or not int(first) <= int(last or first) <= FRAME_MAX
        ):
            raise ValueError(f'"{text}" is not a valid frame range')
        if (listed := listed + int(last or first) - int(first)) > FRAME_MAX:
            raise ValueError(f"there can be at most {FRAME_MAX:,} frames")
        found |= dict.fromkeys(range(int(first), int(last or first) + 1))
    return list(found)


def frame_labels(plan: ScenePlanValue, numbers: Sequence[int]) -> str:
    """The value of a render's `frameLabels` parameter: the number and file name of each item, as JSON."""
    names = dict(zip(plan.frames, plan.names, strict=True))
    return json.dumps([[each, names.get(each, "")] for each in numbers], separators=(",", ":"))
