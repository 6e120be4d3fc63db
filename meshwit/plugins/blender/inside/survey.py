"""Report this Blender's version and build features."""

from __future__ import annotations

import importlib
from typing import Any

import bpy


def survey() -> dict[str, Any]:
    """The version, such as "5.0.1", and the features that scenes may need: Debian's build lacks most of them."""
    cycles = importlib.import_module("_cycles")
    built = bpy.app.build_options
    features = {
        "denoiser": getattr(cycles, "with_openimagedenoise", False),
        "osl": getattr(cycles, "with_osl", False),
        "alembic": built.alembic,
        "usd": built.usd,
    }
    return {"version": bpy.app.version_string.split()[0], "features": [name for name, has in features.items() if has]}
