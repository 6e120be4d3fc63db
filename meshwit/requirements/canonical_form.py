"""Makes the requirements of two jobs comparable, for the run cache."""

from meshwit.requirements.allowed_functions import RUNS_CODE
from meshwit.requirements.conditions import Every, Requirement, all_of


def list_conditions(*requirements: Requirement) -> list[str]:
    """Their sorted parts, without those that hold for every run on one of the owner's devices."""
    joined = all_of(requirements)
    return sorted(set(map(str, joined.parts if isinstance(joined, Every) else [joined])) - {RUNS_CODE, "mine"})
