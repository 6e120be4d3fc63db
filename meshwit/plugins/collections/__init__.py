"""Filter, sort, group and aggregate collections; also maps and JSON."""

from meshwit.plugins.collections.controller import Collections
from meshwit.plugins.collections.maps import Json, Maps

__all__ = ["Collections", "Json", "Maps"]
