"""The frames of a render, as the dashboard lists them."""

import json
from collections.abc import Sequence

from meshwit.plugins.blender.scene_types import ScenePlanValue


def frame_labels(plan: ScenePlanValue, numbers: Sequence[int]) -> str:
    """The value of a render's `frameLabels` parameter: the number and file name of each item, as JSON."""
    names = dict(zip(plan.frames, plan.names, strict=True))
    return json.dumps([[each, names.get(each, "")] for each in numbers], separators=(",", ":"))
