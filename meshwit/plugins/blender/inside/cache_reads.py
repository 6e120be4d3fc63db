"""Determine which numbered cache files a frame reads, so that devices need only those."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any

import bpy

from .baking import shown_scenes
from .drawn_scenes import shows_edit
from .file_names import cache_number


def cache_reads(scene: Any) -> list[dict[str, int]]:
    """The fields of each `CacheReadValue`; empty if the frame number does not determine them."""
    shown = shown_scenes(scene)
    if shows_edit(scene) or any(map(_changes_times, shown)) or any(map(_jumps, bpy.data.volumes)):
        return []
    around = max(map(_neighbour_range, shown))
    found = {(first - around, last + around, *span) for first, last, *span in (*_simulations(), *_volumes())}
    return [dict(zip(("before", "after", "first", "last"), each, strict=True)) for each in sorted(found)]


def _changes_times(scene: Any) -> bool:
    """True if times are stretched, or the length of the blur may be animated."""
    render = scene.render
    is_blurred = any(each.use_motion_blur for each in _blurs(scene))
    return render.frame_map_old != render.frame_map_new or (is_blurred and scene.animation_data is not None)


def _jumps(volume: Any) -> bool:
    """True if the number of a volume's file does not simply follow that of the frame."""
    is_repeated = volume.is_sequence and volume.sequence_mode not in ("CLIP", "EXTEND")
    return is_repeated or volume.animation_data is not None


def _blurs(scene: Any) -> list[Any]:
    """The motion blur settings; Eevee had its own until 4.2."""
    return [each for each in (scene.render, scene.eevee) if hasattr(each, "use_motion_blur")]


def _neighbour_range(scene: Any) -> int:
    """How many neighbouring frames are read before and after a frame."""
    shutters = [math.ceil(each.motion_blur_shutter) for each in _blurs(scene) if each.use_motion_blur]
    return max([*shutters, int(any(layer.use_pass_vector for layer in scene.view_layers))])


def _simulations() -> Iterator[tuple[int, int, int, int]]:
    """Yield each simulation's first and last file numbers as offsets from the frame, and their limits."""
    caches = [each.rigidbody_world.point_cache for each in bpy.data.scenes if each.rigidbody_world is not None]
    for owner in bpy.data.objects:
        caches += [each.point_cache for each in owner.particle_systems]
        for modifier in owner.modifiers:
            if modifier.type in ("CLOTH", "SOFT_BODY"):
                caches.append(modifier.point_cache)
            elif modifier.type == "DYNAMIC_PAINT" and modifier.canvas_settings is not None:
                caches += modifier.canvas_settings.canvas_surfaces
            elif modifier.type == "FLUID" and modifier.fluid_type == "DOMAIN":
                fluid = modifier.domain_settings
                offset = abs(fluid.cache_frame_offset)
                yield -offset, offset, fluid.cache_frame_start, fluid.cache_frame_end
    yield from ((0, 0, each.frame_start, each.frame_end) for each in caches)


def _volumes() -> Iterator[tuple[int, int, int, int]]:
    """The same for files of OpenVDB."""
    for volume in bpy.data.volumes:
        if volume.is_sequence:
            shift = volume.frame_offset + 1 - volume.frame_start
            yield shift, shift, volume.frame_offset + 1, volume.frame_offset + volume.frame_duration
        elif number := cache_number(volume.filepath)[1]:
            yield 0, 0, number, number
