"""When a leader asks for more peers, and when it gives up."""

import itertools

import msgspec

from meshwit.lang.runtime.item_calls import item_call
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.leader.effects import FindWorkers
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.steps.worker_demand import RETRY_S, ROUND_PEERS_MIN, ROUNDS_MAX
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.sched.effects import Assign
from meshwit.requirements.expressions import parse_requirement
from tests.peer.leader.leader_harness import OFFER

HOME = WorkerPeer(PeerId("home"), "home", 2, {"programs": True}, home=True, finds_workers=True)
FOUND = WorkerPeer(PeerId("found"), "found", 2, {"matlab": "yes"})


def lead(items: int, requires: str = "", home: WorkerPeer = HOME) -> StreamLeader:
    settings = StepSettings(requires=parse_requirement(requires))
    leader = StreamLeader(item_call(OFFER, "Lab.Double"), OFFER, settings, workers=[home], numbers=itertools.count(1))
    leader.start(0.0)
    leader.append(range(items), 0.0)
    return leader


def wanted(leader: StreamLeader, now: float) -> int:
    return sum(effect.count for effect in leader.tick(now) if isinstance(effect, FindWorkers))


def test_search_needs_sustained_shortage_in_large_mesh():
    assert wanted(lead(1000, home=msgspec.structs.replace(HOME, finds_workers=False)), 1.0) == 0
    assert wanted(lead(1000), 0.1) == 0
    assert wanted(lead(2), 1.0) == 0
    assert wanted(lead(8), 1.0) == 3


def test_search_rounds_double_stop_and_resume():
    leader = lead(1000)
    assert (wanted(leader, 1.0), wanted(leader, 1.5)) == (ROUND_PEERS_MIN, 0)
    leader.worker_joined(FOUND, 2.0)
    leader.search_ended(1, True, 2.0)
    assert wanted(leader, 2.0) == 2 * ROUND_PEERS_MIN
    leader.search_ended(1, True, 2.0)
    assert wanted(leader, RETRY_S) == 0
    leader.worker_left(FOUND.id, RETRY_S)
    assert wanted(leader, RETRY_S + 1) == ROUND_PEERS_MIN


def test_step_fails_when_search_is_exhausted():
    for answers in ([True, False], [True] * (ROUNDS_MAX + 1)):
        leader = lead(1, "gpu")
        for had_candidates in answers:
            assert wanted(leader, 0.0)
            leader.search_ended(1, had_candidates, 0.0)
        assert leader.state is JobState.FAILED


def test_bare_name_may_match_later_peer_property():
    effects = lead(1000, "matlab").worker_joined(FOUND, 1.0)
    assert any(isinstance(effect, Assign) and effect.peer == FOUND.id for effect in effects)
