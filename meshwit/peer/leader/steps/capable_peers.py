"""Capable peers: compares the capabilities of peers with a requirement. Pure.

A module of its own, so that commands which list peers load neither the language nor the scheduler.
"""

from collections.abc import Mapping

from meshwit.requirements.expressions import Requirement
from meshwit.requirements.unmet_conditions import unmet_conditions


def split_by_capability[P](
    requirement: Requirement, peers: Mapping[P, Mapping[str, object]]
) -> tuple[list[P], dict[P, list[str]]]:
    """Return the peers that meet a requirement, and what each of the others lacks, both in the given order.

    Args:
        requirement: from `steps.step_settings.join_requirements`, or as a person wrote it.
        peers: their capabilities, by any key.
    """
    lacks = {peer: unmet_conditions(requirement, capabilities) for peer, capabilities in peers.items()}
    return [peer for peer, lacking in lacks.items() if not lacking], {
        peer: lacking for peer, lacking in lacks.items() if lacking
    }
