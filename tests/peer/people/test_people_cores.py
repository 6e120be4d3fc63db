"""The bulletin, role changes, start times, the timetable and usage, without I/O."""

import itertools
from datetime import UTC, date, datetime

import msgspec
import pytest

from meshwit.model.ids import mesh_id
from meshwit.model.job_options import JobTicket
from meshwit.model.signed_records import sign_record
from meshwit.peer.bulletin.replica import REPAIR_EVERY_S, BulletinReplica, PostedRecords
from meshwit.peer.control.views import JobView, UsageQuery
from meshwit.peer.jobs.queue.start_times import parse_start_times
from meshwit.peer.jobs.queue.timetable import HoldPlan, JobPlan, StartRun, Timetable
from meshwit.peer.jobs.queue.wait_reasons import with_waiting
from meshwit.peer.people.mesh_policy import DEVICE, DeviceRecord, MeshPolicy
from meshwit.peer.people.usage import UsageLog, usage_rows
from meshwit.peer.policy.job_policy import Person
from meshwit.peer.policy.roles import MeshRole
from meshwit.peer.trust.certificates import encode_chain, issue
from meshwit.peer.trust.role_table import RoleChange, RoleTable, expiry_for
from meshwit.peer.worker.usage_meter import UsageMeter
from simulations.keys import SimulatedKey, verify

ROOT = SimulatedKey("mesh")
MESH = mesh_id(ROOT.public_key)
DAY = 86_400


def utc(text: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()


NOW = utc("2027-03-26 12:00")  # a Friday


class Member:
    def __init__(self, name, by=None, role=MeshRole.ADMIN):
        self.key = SimulatedKey(name)
        own = issue(by.key if by else ROOT, MESH, self.key.public_key, name, 0, expiry_for(role))
        self.id, self.chain = self.key.id, (*(by.chain if by else ()), own)
        self.replica = BulletinReplica(self.key, verify)
        self.policy = MeshPolicy(self.replica, MESH, verify, dict, str)
        self.timetable = Timetable(self.replica, self.policy)
        self.replica.publish(DEVICE, DeviceRecord(encode_chain(self.chain)), NOW)

    def assign(self, other, role):
        self.replica.publish(
            *self.policy.table.propose(RoleChange((other.id,), role), self.chain, self.policy.chains), NOW
        )
        return self.replica.unsaved[-1]


def deliver(*members):
    replicas = {each.id: each.replica for each in members}
    while sender := next((each for each in replicas.values() if each.outbox), None):
        to, message = sender.outbox.pop(0)
        if to in replicas:
            replicas[to].receive(sender.me, message, NOW)


def meet(*members):
    for one, other in itertools.permutations(members, 2):
        one.replica.linked(other.id)
    deliver(*members)


def test_records_are_relayed_repaired_and_expire():
    first, middle, last = members = [Member(name) for name in "abc"]
    meet(first, middle)
    meet(middle, last)
    first.replica.publish("job:1", 7, NOW, NOW + 100)
    first.replica.outbox.clear()
    for member in members:
        member.replica.tick(NOW)
        deliver(*members)
    assert last.replica.read("job:1", int) == {first.id: 7}
    last.replica.tick(NOW + 100 + REPAIR_EVERY_S)
    assert not last.replica.has("job:1")


def test_attack_forging_or_withdrawing_a_role_change():
    founder = Member("founder")
    other = Member("other", founder)
    record = founder.assign(other, MeshRole.GUEST)
    other.replica.receive(founder.id, PostedRecords([msgspec.structs.replace(record, version=1)]), NOW)
    assert not other.replica.has(record.topic)
    other.replica.receive(founder.id, PostedRecords([record, sign_record(founder.key, record.topic, 2**60, b"")]), NOW)
    assert list(other.replica.records("role")) == [record]


def test_attack_a_demoted_admin_backdates_changes():
    founder = Member("founder")
    senior = Member("senior", founder)
    junior = Member("junior", senior)
    friend = Member("friend", junior, MeshRole.GUEST)
    records = [
        senior.assign(junior, MeshRole.MEMBER),
        junior.assign(friend, MeshRole.ADMIN),
        junior.assign(senior, MeshRole.VIEWER),
    ]
    meet(founder, junior, senior)
    records.append(founder.assign(Member("new", founder), MeshRole.GUEST))
    for order in itertools.permutations(records):
        table = RoleTable(MESH, verify)
        for record in order:
            table.learn([record])
        assert [str(table.role_of(each.chain)) for each in (senior, junior, friend)] == ["admin", "member", "guest"]


def test_attack_guest_certifies_admin_or_forges_owner():
    founder = Member("founder")
    guest = Member("guest", founder, MeshRole.GUEST)
    meet(founder, guest)
    assert founder.policy.table.role_of(Member("puppet", guest).chain) is MeshRole.GUEST
    for ticket in (JobTicket(founder.id), JobTicket(guest.id, guest="second share")):
        assert founder.policy.owner_of(founder.policy.ticket_from(guest.id, "job", ticket)).id == guest.id


def test_demoted_founder_keeps_earlier_changes():
    founder = Member("founder")
    heir, other = Member("heir", founder, MeshRole.MEMBER), Member("other", founder, MeshRole.TRUSTED)
    founder.assign(heir, MeshRole.ADMIN)
    meet(founder, heir, other)
    heir.assign(founder, MeshRole.VIEWER)
    heir.assign(heir, MeshRole.VIEWER)
    meet(founder, heir, other)
    assert [str(other.policy.role_of(each.id)) for each in (founder, heir, other)] == ["viewer", "admin", "trusted"]


@pytest.mark.parametrize(
    ("at", "every", "expected"),
    [
        ("22:00", "", ["2027-03-26 21:00"]),
        ("9:00", "", ["2027-03-27 08:00"]),
        ("2027-04-01T10:00:00-04:00", "", ["2027-04-01 14:00"]),
        ("02:30", "day", ["2027-03-27 01:30", "2027-03-28 01:30", "2027-03-29 00:30"]),
        ("2027-10-30 02:30", "day", ["2027-10-30 00:30", "2027-10-31 00:30", "2027-11-01 01:30"]),
        ("08:00 Asia/Tokyo", "mon,thu", ["2027-03-28 23:00", "2027-03-31 23:00", "2027-04-04 23:00"]),
        ("", "week", ["2027-03-26 12:00", "2027-04-02 11:00", "2027-04-09 11:00"]),
    ],
)
def test_start_times_follow_the_zone_and_daylight_saving(at, every, expected):
    times, found = parse_start_times(at, every, "Europe/Berlin", NOW), [0.0]
    while len(found) <= 3 and (due := times.next_after(found[-1])):
        found.append(due)
    assert found[1:] == list(map(utc, expected))


def test_invalid_start_times_are_named():
    for at in ("24:61", "noon", "2027-02-30 10:00", "2020-01-01 10:00", "2031-01-01 10:00", "10:00 ../x", "10:00 Mars"):
        with pytest.raises(ValueError, match=r"is (not a time|in the past|more than a year)"):
            parse_start_times(at, "", "UTC", NOW)


def runs_between(members, since, seconds=20):
    started = []
    for now, member in itertools.product(range(int(since), int(since) + seconds), members):
        for effect in member.timetable.tick(now, {each.id for each in members}):
            if isinstance(effect, HoldPlan):
                member.timetable.held(effect.plan, "", now)
            elif isinstance(effect, StartRun):
                member.timetable.started(effect, "", now)
                started.append((member, effect.progress.due, effect.progress.missed))
        meet(*members)
    return started


def test_the_runs_of_a_repeating_job_are_listed_under_the_ids_that_they_start_with():
    owner, times = Member("owner"), parse_start_times("22:00", "day", "Europe/Berlin", NOW)
    plan = owner.timetable.add(JobPlan(JobTicket(owner.id, NOW), "job.wit", times, "", ("0" * 64, 0), 1), "1", NOW)
    started, due = [], times.first
    for _ in range(3):  # the clocks change in between
        assert owner.timetable.list_runs(plan) == started
        runs_between([owner], due - 10)
        started.append(owner.timetable.progress(plan).job)
        due = times.next_after(due)
    assert owner.timetable.list_runs(plan) == started and len(set(started)) == 3


def test_a_daily_job_runs_once_a_day_and_counts_missed_runs():
    owner = Member("owner")
    keeper, guest = Member("keeper", owner, MeshRole.MEMBER), Member("guest", owner, MeshRole.GUEST)
    times = parse_start_times("22:00", "day", "UTC", NOW)
    for member in (owner, guest):  # a guest may not repeat jobs
        member.timetable.add(JobPlan(JobTicket(member.id, NOW), "job.wit", times, "", ("0" * 64, 0), 3), "1", NOW)
    assert runs_between([owner, keeper, guest], times.first - 10) == [(owner, times.first, 0)]
    assert runs_between([keeper, guest], times.first + DAY - 10) == [(keeper, times.first + DAY, 0)]
    assert runs_between([owner], times.first + 1.5 * DAY) == [], "it waits for news"
    assert runs_between([owner, guest], times.first + 1.6 * DAY) == []
    assert runs_between([owner, keeper], times.first + 4.5 * DAY) == [(owner, times.first + 4 * DAY, 2)]


def test_usage_accumulates_across_days_and_restarts():
    meter, ticket = UsageMeter(), JobTicket("device")
    meter.start(1, "job", ticket, 4, 10.0)
    assert meter.take(12.0) == {"job": (ticket, 8.0)}
    meter.stop(1, 13.0)
    assert meter.take(20.0) == {"job": (ticket, 4.0)}

    replica, wide = Member("a").replica, "\N{CLAPPER BOARD}" * 200
    for run in "12":
        log = UsageLog(replica, "a", run)
        for day, job in itertools.product((1, 2), range(15)):
            log.add(date(2027, 3, day), f"{job}{wide}", wide, Person(wide, wide), 1800, 300)
            log.publish(NOW)
    rows = usage_rows(replica.records("usage"), UsageQuery(("day",), since=date(2027, 3, 2)), bool)
    assert [(row.day, row.device_hours, row.weighted_hours) for row in rows] == [("2027-03-02", 15, 45)]


def test_a_waiting_job_is_expected_after_those_ahead():
    def job(number, owner, **more):
        return JobView(
            id=number,
            name="Render",
            title=number,
            started=int(number),
            owner=owner,
            owner_id=owner,
            has_tasks=True,
            elapsed_s=60,
            total=20,
            **more,
        )

    jobs = [job("1", "a", slots=2, done=10, remaining_s=100), job("2", "a"), job("3", "a"), job("4", "b")]
    assert [(each.waiting, each.starts_at) for each in with_waiting(jobs, {}, 2, 0.0)] == [
        ("", None),
        ("behind 1 of a", 100),
        ("behind 2 and 1 other job of a", 300),
        ("for a free slot", 10),
    ]


def test_a_waiting_job_names_the_owners_of_the_jobs_ahead():
    """The links of a member's device use one share."""
    jobs = [
        JobView(id=owner, name=owner, started=at, owner=owner, owner_id="a", has_tasks=True, elapsed_s=9, slots=not at)
        for at, owner in enumerate(("Ann", "Bob", "Cleo"))
    ]
    waiting = [each.waiting for each in with_waiting(jobs, {}, 1, 0.0)]
    assert waiting == ["", "behind Ann of Ann", "behind Bob and 1 other job of Bob and Ann"]
