"""Turns an OpenEXR frame, with any number of layers, into a small sRGB image."""

from __future__ import annotations

import importlib
from collections.abc import Collection
from pathlib import Path
from typing import Any, Final

import numpy as np
from PIL import Image

SAMPLES_MAX: Final = 256_000_000
"""Limits the samples of all channels together, which are decoded at once. This is up to 1 GB, or 30 channels at 4K."""
_COMPONENTS: Final = ("RGB", "XYZ")


def load_exr(file: Path, side: int) -> Image.Image:
    """The final image, or else the first layer, with at least `side` pixels. Raises ValueError and ImportError."""
    exr = importlib.import_module("OpenEXR")
    try:
        with exr.File(str(file), header_only=True) as opened:
            headers = [part.header for part in opened.parts]
            is_flat = all(header["type"] in (exr.scanlineimage, exr.tiledimage) for header in headers)
            if not is_flat or sum(map(_count_samples, headers)) > SAMPLES_MAX:
                raise ValueError("it is too large")
        with exr.File(str(file), separate_channels=True) as opened:
            channels = {name: channel.pixels for part in opened.parts for name, channel in part.channels.items()}
            planes = [channels[name] for name in _choose_channels(channels)]
            step = max(1, max(planes[0].shape) // (2 * side))
            linear = np.stack([plane[::step, ::step] for plane in planes], axis=-1).astype(np.float32)
    except Exception as reason:  # decoders raise anything for a damaged file
        raise ValueError(f"the OpenEXR image cannot be read: {reason}") from None
    linear = np.nan_to_num(linear).clip(0, 1)
    encoded = np.where(linear <= 0.0031308, 12.92 * linear, 1.055 * linear ** (1 / 2.4) - 0.055)  # IEC 61966-2-1
    return Image.fromarray((255 * encoded).round().astype(np.uint8))


def _count_samples(header: dict[str, Any]) -> int:
    (left, top), (right, bottom) = (map(int, corner) for corner in header["dataWindow"])
    return (right - left + 1) * (bottom - top + 1) * len(header["channels"])


def _choose_channels(names: Collection[str]) -> list[str]:
    """Blender names them `LAYER.PASS.R`; the compositor's layer is `Composite`."""
    layers = sorted({name[:-1] for name in names})
    layers.sort(key=lambda layer: (layer != "", not layer.startswith("Composite."), "Combined" not in layer))
    triples = ([layer + letter for letter in letters] for letters in _COMPONENTS for layer in layers)
    return next((triple for triple in triples if all(name in names for name in triple)), [min(names)] * 3)
