"""See `meshwit.programs.halting`."""

from meshwit.programs.halting import Halting

__all__ = ["Halting"]
