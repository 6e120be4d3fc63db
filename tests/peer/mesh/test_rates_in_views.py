"""Rates and rest in the views of peers: from the payloads of records to the texts for people."""

import msgspec
import pytest

from meshwit.bench.load import DeviceLoad
from meshwit.bench.scores import Measured, encode_scores, scores_of
from meshwit.model.ids import PeerId
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.load_reports import should_announce
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile, encode
from meshwit.peer.mesh.peer_views import peer_views
from meshwit.peer.mesh.roster import Roster
from meshwit.peer.policy.work_permission import may_work
from meshwit.peer.rates.activity_rates import Rate, encode_rates, format_rate

ADA, BOB = PeerId("a" * 32), PeerId("b" * 32)
MEASURED = Measured(
    single_per_s=350.0,
    all_per_s=700.0,
    memory_gb_s=20.0,
    disk_mb_s=1000.0,
    gpu_tflops=0.0,
    cores=2,
    measured_at=1.7e9,
    took_s=1.0,
)


@pytest.fixture
def roster():
    """Two peers of equal strength."""
    made = Roster()
    for peer in (ADA, BOB):
        made.store(
            peer, peer_records.MEMBER, encode(MemberProfile(peer[0], b"", slots=4, capabilities={"cpu.cores": 4}))
        )
        made.store(peer, peer_records.SCORE, encode_scores(scores_of(MEASURED, "")))
        made.store(peer, peer_records.LOAD, encode(LoadProfile(free_slots=4)))
    return made


def views(roster):
    """Views by id."""
    return {one.id: one for one in peer_views([roster.known_peer(ADA, me=True), roster.known_peer(BOB)], "1")}


def rate(activity, per_s, unit="work/s"):
    return Rate(activity, "1", per_s, unit, 1.0)


def test_rates_are_shown_with_their_units(roster):
    roster.store(BOB, peer_records.RATES, encode_rates([rate("B.Y", 520_000.0), rate("A.X", 9.812, "tasks/s")]))

    assert views(roster)[BOB].rates == {"A.X": "9.81 tasks/s", "B.Y": "0.52 M work/s"}
    assert views(roster)[ADA].rates == {}


def test_rates_are_replaced_and_withdrawn_as_a_whole(roster):
    roster.store(BOB, peer_records.RATES, encode_rates([rate("A.X", 1.0)]))
    roster.store(BOB, peer_records.RATES, encode_rates([rate("B.Y", 2.0)]))
    assert views(roster)[BOB].rates == {"B.Y": "2 work/s"}

    roster.store(BOB, peer_records.RATES, b"")
    assert views(roster)[BOB].rates == {}


@pytest.mark.parametrize("lie", [b"\xc1", msgspec.msgpack.encode({"A": [-1.0, "work/s"], "B": [1e30, "tasks/s"]})])
def test_implausible_rates_are_hidden(roster, lie):
    roster.store(BOB, peer_records.RATES, lie)

    assert views(roster)[BOB].rates == {}


def test_remote_names_are_sanitized(roster):
    roster.store(BOB, peer_records.RATES, msgspec.msgpack.encode({"A\x1b[31m": [1.0, "work/s"]}))

    assert list(views(roster)[BOB].rates) == ["A?[31m"]


@pytest.mark.parametrize(
    ("per_s", "text"),
    [
        (0.0005, "0.0005"),
        (0.52, "0.52"),
        (9.8, "9.8"),
        (12.345, "12.3"),
        (520.4, "520"),
        (99_400.0, "99,400"),
        (520_000.0, "0.52 M"),
        (9_331_954.3, "9.33 M"),
        (2.5e9, "2.5 G"),
        (7.77e15, "7,770 T"),
    ],
)
def test_rates_have_three_digits(per_s, text):
    assert format_rate(per_s, "work/s") == f"{text} work/s"


# --- peers whose owners let them rest --------------------------------------------------------------------------

LOAD = DeviceLoad(busy_cores=0.0, cores=4, memory_available=1 << 30)
RESTING = [
    ("plugged-in", {"battery": 0.42, "plugged_in": False}, "it runs on battery (42%)"),
    ("plugged-in", {}, "this system does not report whether the device is plugged in"),
    ("idle", {"idle_s": 3.0}, "it is in use"),
    ("idle", {}, "this system does not report when the device was last used"),
]
WORKING = [
    ("always", {"battery": 0.01, "plugged_in": False, "idle_s": 0.0}),
    ("plugged-in", {"battery": 0.42, "plugged_in": True}),
    ("idle", {"idle_s": 301.0}),
]


@pytest.mark.parametrize(("when", "load", "reason"), RESTING)
def test_resting_peer_has_reason_and_no_share(roster, when, load, reason):
    resting = may_work(when, msgspec.structs.replace(LOAD, **load))
    roster.store(BOB, peer_records.LOAD, encode(LoadProfile(free_slots=0, resting=resting)))

    found = views(roster)
    assert found[BOB].note.startswith(reason)
    assert (found[BOB].free_slots, found[BOB].share) == (0, 0.0)
    assert (found[ADA].note, found[ADA].free_slots, found[ADA].share) == ("", 4, 1.0)


@pytest.mark.parametrize(("when", "load"), WORKING)
def test_loads_that_permit_work(when, load):
    assert may_work(when, msgspec.structs.replace(LOAD, **load)) == ""


def test_departed_peer_has_no_rest_reason(roster):
    """A peer that is gone rests no longer."""
    roster.store(BOB, peer_records.LOAD, encode(LoadProfile(resting="it runs on battery")))

    gone = peer_views([roster.known_peer(ADA, me=True), roster.known_peer(BOB, state="dead")], "1")[1]
    assert gone.note == ""


def test_rest_is_sent_promptly_but_battery_level_is_not():
    """Peers that would send it work must know; the charge in the reason changes all the time."""
    works, rests = LoadProfile(free_slots=4), LoadProfile(free_slots=0, resting="it runs on battery (42%)")

    assert should_announce(works, rests, age_s=2.0)
    assert not should_announce(rests, msgspec.structs.replace(rests, resting="it runs on battery (41%)"), age_s=2.0)
