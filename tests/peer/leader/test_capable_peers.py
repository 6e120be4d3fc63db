"""Peers that meet a requirement, and what the others lack."""

from meshwit.peer.leader.steps.capable_peers import split_by_capability
from meshwit.requirements.expressions import parse_requirement

GIB = 2**30
PEERS = {
    "den": {"gpu.cuda": "12.4", "memory": 32 * GIB, "site": "berlin"},
    "ott": {"gpu": False, "memory": 4 * GIB, "site": "berlin"},
    "attic": {},
}


def test_capable_peers_and_what_the_others_lack():
    able, lacks = split_by_capability(parse_requirement("gpu.cuda and memory >= 8GiB"), PEERS)

    assert able == ["den"]
    assert lacks == {
        "ott": ["lacks gpu.cuda", "has memory 4.0 GiB, 8 GiB are required"],
        "attic": ["lacks gpu.cuda", "lacks memory, 8 GiB are required"],
    }


def test_without_a_requirement_all_peers_are_capable():
    assert split_by_capability(parse_requirement(""), PEERS) == (["den", "ott", "attic"], {})


def test_without_peers_none_is_capable():
    assert split_by_capability(parse_requirement("gpu"), {}) == ([], {})
