"""The types whose values cannot change, and hold no other objects."""

from typing import Final

FIXED: Final = frozenset({int, float, complex, str, bytes, bool, type(None)})
