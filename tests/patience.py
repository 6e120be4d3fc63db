"""How long tests wait for something that must happen."""

from __future__ import annotations

from typing import Final

PATIENCE_S: Final = 60.0
"""A wait ends as soon as its condition holds, so only a failing test pays this. A lower value fails on busy machines."""
