"""The stream leader, without peers or processes: items come one after another, outcomes are delivered at once."""

import itertools
from typing import Any

import msgspec
import pytest

from meshwit import events
from meshwit.codec import Codec
from meshwit.lang.runtime.item_calls import item_call
from meshwit.lang.runtime.task_packing import activities_in, pack
from meshwit.lang.runtime.task_unpacking import load_task
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState, TaskFault
from meshwit.peer.leader import stream_leader
from meshwit.peer.leader.effects import (
    DeliverOutcomes,
    Effect,
    EmitEvent,
    JobEnded,
    PrepareStep,
    SendToWorker,
)
from meshwit.peer.leader.steps.activity_estimates import ActivityEstimates
from meshwit.peer.leader.steps.step_settings import StepSettings, stream_settings
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.stream_needs import StreamNeeds, StreamReport
from meshwit.peer.protocol.tasks import CancelItems, CloseStep, ReturnItems
from meshwit.peer.rates.item_durations import ItemDurations
from meshwit.peer.sched.effects import Assign
from meshwit.peer.sched.peer_costs import Stall
from meshwit.peer.sched.rate_model import RatePrior
from meshwit.plugins.registry import Registry
from tests.peer.leader.leader_harness import GIB, OFFER, peer


class StreamHarness:
    """A stream and its leader; peers run what they hold when a test says so."""

    def __init__(self, *workers: WorkerPeer, activity: str = "Lab.Double", for_program: bool = False, **settings: Any):
        task = item_call(OFFER, activity)
        wanted = stream_settings(activities_in(task), StreamNeeds(**settings), StepSettings())
        self.leader = StreamLeader(
            task, OFFER, wanted, workers=workers, numbers=itertools.count(1), for_program=for_program
        )
        self.now = 0.0
        self.outcomes: dict[int, Any] = {}
        self.held: dict[str, dict[int, Any]] = {}
        self.cancelled: list[str] = []
        self.ended = False
        self.events: list[events.JobEvent] = []
        self.function: Any = None
        self.apply(self.leader.start(0.0))

    def apply(self, effects: list[Effect]) -> None:
        self.leader.check()
        for effect in effects:
            match effect:
                case PrepareStep(peer=who):
                    self.held[who] = {}
                    self.function = load_task(pack(effect.task), [], OFFER, OFFER.implementation)
                case Assign(peer=who, numbers=numbers, items=items):
                    self.held[who] |= dict(zip(numbers, items, strict=True))
                case SendToWorker(peer=who, message=CancelItems(items=dropped)):
                    for number in dropped.numbers:
                        self.held[who].pop(number, None)
                case SendToWorker(peer=who, message=ReturnItems(step=step)):
                    self.apply(self.leader.given_back(step, who, [], self.now))
                case DeliverOutcomes(outcomes=outcomes):
                    assert not self.outcomes.keys() & {number for number, _ in outcomes}, "each is delivered once"
                    self.outcomes |= dict(outcomes)
                case SendToWorker(peer=who, message=CloseStep(cancel=True)):
                    self.cancelled.append(who)
                case JobEnded():
                    self.ended = True
                case EmitEvent(event=event):
                    self.events.append(event)

    def appends(self, *items: Any) -> None:
        self.apply(self.leader.append(items, self.now))

    def runs(self, who: str = "here", count: int = 10**9) -> None:
        """Let a peer run what it holds, one item after another."""
        while self.held.get(who) and count:
            count -= 1
            self.now += 0.01
            number = next(iter(self.held[who]))
            item = self.held[who].pop(number)
            fault, value = {}, None
            try:
                value = self.function(item)
            except Exception as reason:
                fault = {number: TaskFault("raised", str(reason))}
            self.apply(
                self.leader.results(
                    number=1,
                    peer=PeerId(who),
                    numbers=[number],
                    values=[value],
                    seconds=[0.01],
                    faults=fault,
                    outputs={},
                    worker=0,
                    now=self.now,
                )
            )

    def closes(self) -> None:
        self.apply(self.leader.close(self.now))


def test_outcomes_are_streamed():
    led = StreamHarness(peer("here", 2))
    led.appends(1, 2, 3)
    led.runs()
    assert led.outcomes == {0: 2, 1: 4, 2: 6}
    assert led.leader.state is JobState.RUNNING

    led.appends(4)
    led.runs()
    assert led.outcomes[3] == 8
    led.closes()
    assert led.ended and led.leader.state is JobState.COMPLETED


def test_closed_stream_drains_and_rejects_items():
    led = StreamHarness(peer("here"))
    led.appends(1, 2)
    led.closes()
    assert not led.ended
    led.runs()
    assert led.ended and led.outcomes == {0: 2, 1: 4}
    with pytest.raises(RuntimeError, match="closed"):
        led.leader.append([3], led.now)


def test_failed_item_does_not_end_stream():
    led = StreamHarness(peer("here"))
    led.appends(1, "no number", 3)
    led.closes()
    led.runs()
    assert (led.outcomes[0], led.outcomes[2]) == (2, 6)
    assert isinstance(led.outcomes[1], TaskFault) and "Int" in led.outcomes[1].message
    assert led.leader.state is JobState.COMPLETED


def test_failed_item_is_retried_first():
    led = StreamHarness(peer("here"), retries=1)
    led.appends(1)
    fault = {0: TaskFault("raised", "broken")}
    led.apply(
        led.leader.results(
            number=1,
            peer=PeerId("here"),
            numbers=[0],
            values=[None],
            seconds=[0.1],
            faults=fault,
            outputs={},
            worker=0,
            now=0.1,
        )
    )
    assert led.outcomes == {}
    led.runs()
    assert led.outcomes == {0: 2}


def test_in_flight_is_bounded_and_the_rest_waits_in_order(monkeypatch):
    monkeypatch.setattr(stream_leader, "IN_FLIGHT_MAX", 10)
    led = StreamHarness(peer("here"))
    led.appends(*range(100))
    assert led.leader.in_flight == 10
    led.runs(count=5)
    assert led.leader.in_flight == 10
    led.closes()
    led.runs()
    assert led.outcomes == {number: 2 * number for number in range(100)}
    assert list(led.outcomes) == sorted(led.outcomes)


def test_delivered_outcomes_are_forgotten():
    led = StreamHarness(peer("here"))
    led.appends(1, 2)
    led.runs()
    step = led.leader.explanations[1]
    assert step.items == [None, None] and step.values == [None, None]


def test_items_of_a_lost_peer_run_elsewhere():
    led = StreamHarness(peer("here"), peer("there"))
    led.appends(*range(20))
    assert led.held["there"]
    del led.held["there"]
    led.apply(led.leader.worker_left(PeerId("there"), led.now))
    led.closes()
    led.runs()
    assert led.outcomes == {number: 2 * number for number in range(20)}


def test_a_peer_that_comes_later_gets_items():
    led = StreamHarness(peer("here"))
    led.appends(*range(50))
    led.apply(led.leader.worker_joined(peer("there"), led.now))
    assert led.held["there"]


def test_cancel_kills_tasks_and_stops_delivery():
    led = StreamHarness(peer("here"))
    led.appends(1, 2)
    led.apply(led.leader.cancel(led.now))
    assert led.ended and led.cancelled == ["here"]
    led.runs()
    assert led.outcomes == {}
    led.appends(3)


def test_a_paused_stream_assigns_nothing_until_it_is_resumed():
    led = StreamHarness(peer("here"))
    led.apply(led.leader.pause(led.now))
    led.appends(1)
    assert not led.held.get("here")
    led.apply(led.leader.resume(led.now))
    led.runs()
    assert led.outcomes == {0: 2}


def test_unrunnable_stream_fails_with_reason():
    led = StreamHarness(peer("here", capabilities={"memory": GIB}), activity="Lab.Heavy")
    assert led.ended and led.leader.state is JobState.FAILED
    assert led.leader.failure is not None and "Lab.Heavy" in led.leader.failure.message


def test_local_device_runs_any_caller_function():
    led = StreamHarness(
        peer("here", capabilities={}), peer("there", capabilities={}), requires="python.pickle", for_program=True
    )
    led.appends(*range(20))
    assert set(led.held) == {"here"}


def test_failed_remote_call_waits_for_caller_slot():
    led = StreamHarness(peer("here", capabilities={}), peer("lap", capabilities={}, own=True), for_program=True)
    led.apply(led.leader.granted(1, PeerId("here"), 0, led.now))
    led.appends("read")
    fault = {0: TaskFault("raised", "uses the file note.txt")}
    for slots_at_home in (0, 0, 1):
        led.apply(led.leader.granted(1, PeerId("here"), slots_at_home, led.now))
        led.now += 0.1
        led.held["lap"].pop(0, None)
        led.apply(
            led.leader.results(
                number=1,
                peer=PeerId("lap"),
                numbers=[0],
                values=[None],
                seconds=[0.01],
                faults=fault,
                outputs={},
                worker=0,
                now=led.now,
            )
        )
        assert not led.outcomes
    assert 0 in led.held["here"]


PICKLES = {"python.pickle": True}


def calling(*workers: WorkerPeer) -> StreamHarness:
    """A stream of pickled calls of a program on this device, with items for all workers."""
    led = StreamHarness(*workers, requires="python.pickle", for_program=True)
    led.appends(*range(20))
    return led


def test_pickles_go_only_to_accepting_devices():
    here, lap, bob = peer("here", capabilities={}), peer("lap", capabilities={}, own=True), peer("bob", capabilities={})
    assert set(calling(here, lap, bob).held) == {"here", "lap"}
    here, bob = peer("here", capabilities=PICKLES), peer("bob", capabilities=PICKLES)
    assert set(calling(here, bob).held) == {"here", "bob"}


def test_pinned_caller_gets_no_exclusion_warning():
    workers = [peer(name, capabilities={"peer": name}, own=True) for name in ("here", "lap", "attic")]
    led = StreamHarness(*workers, requires='peer == "lap"', for_program=True)
    led.appends(*range(20))
    assert set(led.held) == {"lap"}
    assert not [each for each in led.events if isinstance(each, events.PeersLeftOut)]


@pytest.mark.parametrize(
    ("requires", "named"), [("home", []), ("home and gpu", []), ("not home and gpu", ["lap"]), ("home or gpu", ["lap"])]
)
def test_only_devices_that_lack_something_are_reported(requires, named):
    workers = [peer(name, capabilities={"gpu": name != "lap"}, own=True) for name in ("here", "lap", "attic")]
    led = StreamHarness(*workers, requires=requires, for_program=True)
    led.appends(*range(20))
    assert led.held and "lap" not in led.held
    assert [name for event in led.events if isinstance(event, events.PeersLeftOut) for name in event.peers] == named


@pytest.mark.parametrize(
    ("requires", "lacks"), [("python.pickle", True), ("gpu", False), ("python.pickle and gpu", False)]
)
def test_a_stream_knows_whether_a_permission_would_have_helped(requires, lacks):
    led = StreamHarness(peer("eve", capabilities={}), requires=requires)
    assert (led.leader.state, led.leader.lacks_permission) == (JobState.FAILED, lacks)


def test_attack_member_returns_own_pickle():
    """Its result would run any code in the program that called."""
    led = calling(peer("here", capabilities={}), peer("eve", capabilities=PICKLES))
    assert set(led.held) == {"here"}
    (reported,) = [each.peers for each in led.events if isinstance(each, events.PeersLeftOut)]
    assert "meshwit mine" in reported["eve"] and "--allow-pickle" in reported["eve"]
    led.apply(
        led.leader.results(
            number=1,
            peer=PeerId("eve"),
            numbers=[0],
            values=[b"code"],
            seconds=[0.1],
            faults={},
            outputs={},
            worker=0,
            now=0.1,
        )
    )
    assert led.outcomes == {}


def test_attack_former_own_device_returns_pickle():
    led = calling(peer("here", capabilities={}), peer("lap", capabilities=PICKLES, own=True))
    number = next(iter(led.held["lap"]))
    led.apply(led.leader.worker_joined(peer("lap", capabilities=PICKLES), led.now))
    led.apply(
        led.leader.results(
            number=1,
            peer=PeerId("lap"),
            numbers=[number],
            values=[b"code"],
            seconds=[0.1],
            faults={},
            outputs={},
            worker=0,
            now=0.1,
        )
    )
    assert number not in led.outcomes
    led.held.pop("lap")
    led.runs()
    assert led.outcomes == {number: 2 * number for number in range(20)}


def test_a_stream_that_its_last_peer_refuses_fails():
    led = StreamHarness(peer("here"))
    led.appends(1)
    led.apply(led.leader.refused(1, PeerId("here"), "it is tired", led.now))
    assert led.leader.state is JobState.FAILED
    assert "it is tired" in led.leader.failure.message


def test_item_is_unpacked_into_arguments():
    task = item_call(OFFER, "Int.Range")
    assert load_task(pack(task), [], OFFER, OFFER.implementation)((2, 5)) == [2, 3, 4]


@pytest.mark.parametrize(
    ("name", "count", "why"),
    [
        ("Lab.Nothing", None, "no activity"),
        ("If", None, "cannot be called for items"),
        ("Lab.Read", None, "cannot be called for items"),
        ("Lab.Double", 3, "3 arguments"),
    ],
)
def test_a_task_that_cannot_take_items_is_refused(name, count, why):
    with pytest.raises(ValueError, match=why):
        item_call(OFFER, name, count)


def test_reports_from_unassigned_peer_are_ignored():
    led = StreamHarness(peer("here"))
    led.appends(1, 2)
    den, forged = PeerId("den"), [-1, -1]
    effects = led.leader.results(
        number=1,
        peer=den,
        numbers=[0, 1],
        values=forged,
        seconds=[0.1, 0.1],
        faults={},
        outputs={0: "hello"},
        worker=0,
        now=0.0,
    )
    effects += led.leader.given_back(1, den, [0, 1], 0.0)
    effects += led.leader.begun(1, den, range(4), 0.0)
    effects += led.leader.granted(1, den, 8, 0.0)
    effects += led.leader.refused(1, den, "no", 0.0)
    effects += led.leader.worker_died(1, den, 3, "killed by signal 9", 0.0)
    assert effects == []
    led.runs()
    assert led.outcomes == {0: 2, 1: 4}


@pytest.mark.parametrize(("size", "most"), [(10, 7), (4_000_000, 2), (9_000_000, 1)])
def test_batches_of_large_items_are_short(size, most):
    estimates = ActivityEstimates(Registry(()), Codec(), ItemDurations(), lambda _: frozenset())
    task = item_call(OFFER, "Lab.Double")
    workers = [msgspec.structs.replace(peer("a", slots=1), home=True)]
    leader = StreamLeader(task, OFFER, StepSettings(), workers=workers, numbers=itertools.count(1), estimates=estimates)
    effects = leader.start(0.0) + leader.append([bytes(size)] * 1000, 0.0)
    assert max(len(each.numbers) for each in effects if isinstance(each, Assign)) == most


def sized(name: str, gib: int) -> WorkerPeer:
    return peer(name, capabilities={"memory": gib * GIB})


@pytest.mark.parametrize("for_program", [False, True])
def test_a_task_killed_for_memory_moves_to_a_device_with_more(for_program):
    led = StreamHarness(sized("here", 8), for_program=for_program)
    led.appends(21)
    for worker in (sized("small", 4), sized("same", 8), sized("large", 64)):
        led.apply(led.leader.worker_joined(worker, 0.0))
    led.held["here"].clear()
    led.apply(
        led.leader.results(
            number=1,
            peer=PeerId("here"),
            numbers=[0],
            values=[None],
            seconds=[0.0],
            faults={0: TaskFault("memory", "")},
            outputs={},
            worker=0,
            now=0.0,
        )
    )
    assert [name for name, held in led.held.items() if held] == ["large"]
    led.runs("large")
    assert led.outcomes == {0: 42}


@pytest.mark.parametrize("has_left", [False, True])
@pytest.mark.parametrize("faults", [{}, {0: TaskFault("raised", "no", pickled=b"N.")}])
def test_attack_pickles_from_sandboxed_device(faults, has_left):
    other = peer("other", capabilities={"sandbox": "landlock"})
    led = StreamHarness(other, for_program=True, requires="python.pickle")
    led.appends(1)
    if has_left:
        led.apply(led.leader.worker_left(other.id, 0.0))
    led.apply(
        led.leader.results(
            number=1,
            peer=other.id,
            numbers=[0],
            values=[(True, b"N.", [])],
            seconds=[0.0],
            faults=faults,
            outputs={},
            worker=0,
            now=0.0,
        )
    )
    assert isinstance(led.outcomes[0], TaskFault) and not led.outcomes[0].pickled


def test_an_item_that_must_run_once_survives_a_refusal():
    led = StreamHarness(peer("other"), activity="Lab.Send")
    led.appends(1)
    led.apply(led.leader.worker_joined(peer("here"), 0.0))
    led.apply(led.leader.refused(1, PeerId("other"), "lacks program.mail", 0.0))
    assert not led.outcomes and led.held["here"] == {0: 1}


@pytest.mark.parametrize("waited_s", [0.9, 1e308])
def test_a_stalled_run_starts_again_in_an_idle_slot_and_its_first_outcome_is_void(waited_s):
    here, far = (msgspec.structs.replace(peer(name, slots=1), home=name == "here") for name in ("here", "far"))
    (led := StreamHarness(here, far)).appends(1, 2)
    (item,) = led.held["far"]
    led.apply(led.leader.stalled(1, far.id, item, Stall(0.2, True, 0.2), 0.2))
    assert not led.leader.is_recalled(1, far.id, item)
    led.runs("here")
    led.apply(led.leader.stalled(1, far.id, item, Stall(waited_s, True, 0.2), 1.0))
    assert led.leader.is_recalled(1, far.id, item) and item in led.held["here"]
    assert led.leader.take_void(1, far.id, [item], {}) == {item}
    assert not led.leader.take_void(1, far.id, [item], {})
    led.runs("here")
    assert led.outcomes == {0: 2, 1: 4}


@pytest.mark.parametrize(("reports", "is_used"), [([], False), ([512], True), ([512, 0], False)])
def test_slow_device_gets_items_only_while_enough_wait_at_the_caller(reports, is_used):
    led = StreamHarness(
        peer("here", 2, speed_at=lambda _: RatePrior(12.0)), peer("slow", 2, speed_at=lambda _: RatePrior(1.0))
    )
    for waiting in reports:
        led.apply(led.leader.reported(StreamReport(waiting=waiting), led.now))
    led.appends(*range(8))
    assert bool(led.held.get("slow")) == is_used
