"""Map HDR and wide-gamut colours to a standard display with a lookup table.

Transfer functions and primaries use ITU-T H.273 codes. FFmpeg's own table takes seconds to build.
"""

from functools import cache
from typing import TYPE_CHECKING, Any, Final

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import numpy as np
    from PIL import ImageFilter
else:
    np = lazy_module("numpy")
    ImageFilter = lazy_module("PIL.ImageFilter")

_SRGB, _PQ, _HLG = 13, 16, 18
_BT2020, _DISPLAY_P3 = 9, 12
_TO_BT709: Final = {
    _BT2020: ((1.6605, -0.5876, -0.0728), (-0.1246, 1.1329, -0.0083), (-0.0182, -0.1006, 1.1187)),
    _DISPLAY_P3: ((1.2249, -0.2249, 0.0), (-0.0421, 1.0421, 0.0), (-0.0196, -0.0786, 1.0983)),
}
_WHITE_NITS: Final = 203
"""HDR reference white."""
_KNEE: Final = 0.6
"""Light up to this fraction of white is unchanged; anything brighter is compressed into the rest."""
_GAMMA: Final = 2.4
_SRGB_TOE: Final = 0.04045
"""The sRGB curve is linear up to this value."""
_POINTS: Final = 52


@cache
def color_table(transfer: int, primaries: int) -> ImageFilter.Color3DLUT | None:
    """The filter for images of a video or a HEIC; None if their colours are ordinary ones."""
    is_hdr = transfer in (_PQ, _HLG)
    if not is_hdr and primaries not in _TO_BT709:
        return None
    signal = np.indices((_POINTS,) * 3)[::-1].reshape(3, -1).T / (_POINTS - 1)
    offset, slope = (0.055, 12.92) if transfer == _SRGB else (0.0, 0.0)
    light = _nits(signal, transfer) / _WHITE_NITS if is_hdr else ((signal + offset) / (1 + offset)) ** _GAMMA
    if slope:
        light = np.where(signal > _SRGB_TOE, light, signal / slope)
    light = light @ np.array(_TO_BT709.get(primaries, np.eye(3))).T
    if is_hdr:
        brightest = light.max(axis=1, keepdims=True).clip(_KNEE)
        above = brightest - _KNEE
        light *= (_KNEE + above / (1 + above / (1 - _KNEE))) / brightest
    light = light.clip(0, 1)
    shown = (1 + offset) * light ** (1 / _GAMMA) - offset
    if slope:
        shown = np.where(light * slope > _SRGB_TOE, shown, light * slope)
    return ImageFilter.Color3DLUT(_POINTS, shown.astype(np.float32))


def _nits(signal: Any, transfer: int) -> Any:
    """Luminance on a 1,000-nit display, per ITU-R BT.2100."""
    if transfer == _PQ:
        power = signal ** (1 / 78.84375)
        return 10_000 * ((power - 0.8359375).clip(0) / (18.8515625 - 18.6875 * power)) ** (1 / 0.1593017578125)
    scene = np.where(signal <= 0.5, signal**2 / 3, (np.exp((signal - 0.55991073) / 0.17883277) + 0.28466892) / 12)
    return 1_000 * scene * (scene @ np.array([[0.2627], [0.6780], [0.0593]])) ** 0.2
