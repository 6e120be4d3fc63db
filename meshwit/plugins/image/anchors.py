"""Anchor positions in an image: corners, edges and centre."""

from typing import Final

type _Pair = tuple[int, int]
_CORNERS: Final = {
    "TopLeft": (0, 0),
    "TopRight": (2, 0),
    "BottomLeft": (0, 2),
    "BottomRight": (2, 2),
    "Top": (1, 0),
    "Bottom": (1, 2),
    "Left": (0, 1),
    "Right": (2, 1),
    "Center": (1, 1),
}
"""Horizontal and vertical alignment: start, middle or end."""


def place_at(corner: str, ground: _Pair, size: _Pair, distance: _Pair) -> _Pair:
    """The top left position of a part offset from a corner of its background. Raises ValueError."""
    if corner not in _CORNERS:
        raise ValueError(f'unknown corner "{corner}": choose from {", ".join(_CORNERS)}')
    left, top = (
        (gap, (whole - part) // 2, whole - part - gap)[side]
        for side, whole, part, gap in zip(_CORNERS[corner], ground, size, distance, strict=True)
    )
    return left, top


def middle_part(ground: _Pair, shape: _Pair) -> tuple[int, int, int, int]:
    """The largest centred box with the given aspect ratio."""
    scale = min(ground[0] / shape[0], ground[1] / shape[1])
    width, height = (max(1, round(each * scale)) for each in shape)
    left, top = place_at("Center", ground, (width, height), (0, 0))
    return left, top, left + width, top + height
