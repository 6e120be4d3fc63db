"""Format a job's arguments so a user can rerun it. Core."""

from collections.abc import Sequence
from typing import Any, Final

from meshwit.lang.compiled_script import JobParameter
from meshwit.lang.value_text import short_text

TEXT_CHARS_MAX: Final = 2_000
"""Longer values are left out, as files without a known name are."""
FRAME_LABELS: Final = "frameLabels"
"""The parameter from which the dashboard names a render's items; see `blender.frame_lists`."""
LABEL_CHARS_MAX: Final = 1_000_000


def format_arguments(parameters: Sequence[JobParameter], arguments: Sequence[Any]) -> dict[str, str]:
    """Non-default values by name, as a user would type them."""
    found = {}
    for parameter, value in zip(parameters, arguments, strict=False):
        if value is None or _is_default(parameter, value):
            continue
        if parameter.name == FRAME_LABELS and isinstance(value, str):
            found[parameter.name] = value if len(value) <= LABEL_CHARS_MAX else ""
            continue
        text = short_text(value, TEXT_CHARS_MAX)
        if "<blob " not in text and not (len(text) == TEXT_CHARS_MAX and text.endswith("…")):
            found[parameter.name] = text
    return found


def format_all_arguments(arguments: Sequence[Any]) -> list[str] | None:
    """A string per value, to distinguish runs; None if any is truncated."""
    texts = [short_text([value], TEXT_CHARS_MAX) for value in arguments]
    return None if any(mark in text for text in texts for mark in ("…", "...", "<blob ")) else texts


def _is_default(parameter: JobParameter, value: Any) -> bool:
    """True for a plain value equal to the default. Arrays compare elementwise, so they are always shown."""
    is_plain = isinstance(value, int | float | str) and type(value) is type(parameter.default)
    return parameter.optional and is_plain and bool(value == parameter.default)
