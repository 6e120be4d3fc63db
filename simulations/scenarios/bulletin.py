"""Role changes, scheduled jobs and usage while peers die and the network splits.

Peers run the real replica, policy and timetable. Links are simplified: they exist between running peers on the same
side of a split, and lose what is in flight when they end. A job is not run: its start is counted.
"""

import datetime
import itertools
from typing import Final

from meshwit.model.ids import PeerId, mesh_id
from meshwit.model.job_options import JobTicket
from meshwit.model.signed_records import Record
from meshwit.peer.bulletin.replica import BulletinMessage, BulletinReplica
from meshwit.peer.control.views import UsageQuery
from meshwit.peer.jobs.queue.start_times import StartTimes
from meshwit.peer.jobs.queue.timetable import HoldPlan, JobPlan, StartRun, Timetable
from meshwit.peer.people.mesh_policy import DEVICE, DeviceRecord, MeshPolicy
from meshwit.peer.people.usage import KIND, UsageLog, usage_rows
from meshwit.peer.policy.job_policy import Person
from meshwit.peer.policy.roles import MeshRole
from meshwit.peer.trust.certificates import Chain, encode_chain, issue
from meshwit.peer.trust.role_table import RoleChange, expiry_for
from simulations.keys import SimulatedKey, verify
from simulations.scenario import Figure, Run, Scenario

EPOCH: Final = 1.8e9
ADMINS: Final = 3
CALM_S: Final = 40.0
_MESH_KEY: Final = SimulatedKey("mesh")
_MESH: Final = mesh_id(_MESH_KEY.public_key)


class _Peer:
    def __init__(self, index: int, founder: _Peer | None, skew_s: float) -> None:
        self.key = SimulatedKey(name := f"peer{index}")
        role = MeshRole.ADMIN if index < ADMINS else MeshRole.MEMBER
        own = issue(founder.key if founder else _MESH_KEY, _MESH, self.key.public_key, name, index, expiry_for(role))
        self.chain: Chain = (*(founder.chain if founder else ()), own)
        self.id, self.skew_s = self.key.id, skew_s
        self.disk: dict[tuple[str, str], Record] = {}
        self.files: set[str] = set()
        self.links: dict[PeerId, int] = {}
        self.side = self.starts = 0
        self.start()
        self.replica.publish(DEVICE, DeviceRecord(encode_chain(self.chain)), EPOCH)

    def start(self) -> None:
        self.runs = True
        self.starts += 1
        self.replica = BulletinReplica(self.key, verify, self.disk.values())
        self.policy = MeshPolicy(self.replica, _MESH, verify, dict, str)
        self.timetable = Timetable(self.replica, self.policy)
        self.usage = UsageLog(self.replica, self.id, str(self.starts))


class _Studio:
    def __init__(self, run: Run) -> None:
        self.run, self.simulation, self.rng = run, run.simulation, run.simulation.rng("studio")
        self.peers: list[_Peer] = []
        for index in range(run.size):
            self.peers.append(_Peer(index, self.peers[0] if index else None, self.rng.uniform(-2, 2)))
        self.by_id = {each.id: each for each in self.peers}
        self.changes: set[str] = set()
        self.starts: dict[str, list[_Peer]] = {}
        self.used_s = 0.0
        self._numbers = itertools.count()
        for peer in self.peers:
            self.simulation.after(self.rng.random(), self.simulation.every, 1.0, self._tick, peer)
        self.relink()

    def now(self, peer: _Peer) -> float:
        return EPOCH + self.simulation.now + peer.skew_s

    def relink(self) -> None:
        for one, other in itertools.combinations(self.peers, 2):
            is_wanted = one.runs and other.runs and one.side == other.side
            if is_wanted != (other.id in one.links):
                number = next(self._numbers)
                for here, there in ((one, other), (other, one)):
                    if is_wanted:
                        here.links[there.id] = number
                        here.replica.linked(there.id)
                    else:
                        del here.links[there.id]
                        here.replica.unlinked(there.id)
        for peer in self.peers:
            self._send(peer)

    def _send(self, peer: _Peer) -> None:
        outbox, peer.replica.outbox = peer.replica.outbox, []
        for to, message in outbox:
            if to in peer.links:
                self.simulation.after(self.rng.uniform(0.001, 0.1), self._deliver, peer, to, peer.links[to], message)

    def _deliver(self, sender: _Peer, to: PeerId, link: int, message: BulletinMessage) -> None:
        if sender.links.get(to) == link:
            self.by_id[to].replica.receive(sender.id, message, self.now(self.by_id[to]))
            self._send(self.by_id[to])

    def _flush(self, peer: _Peer) -> None:
        peer.disk |= {(each.owner, each.topic): each for each in peer.replica.unsaved}
        peer.replica.unsaved.clear()
        self._send(peer)

    def _tick(self, peer: _Peer) -> None:
        if not peer.runs:
            return
        now = self.now(peer)
        peer.replica.tick(now)
        for effect in peer.timetable.tick(now, {peer.id, *peer.links}):
            if isinstance(effect, HoldPlan):
                if any(effect.plan in self.by_id[each].files for each in peer.links):
                    peer.files.add(effect.plan)
                peer.timetable.held(effect.plan, "" if effect.plan in peer.files else "no holder", now)
            elif isinstance(effect, StartRun):
                self._start(peer, effect)
        self._flush(peer)

    def _start(self, peer: _Peer, effect: StartRun) -> None:
        self.simulation.note(f"{peer.id} starts {effect.plan}")
        self.run.expect(self.now(peer) >= effect.progress.due, "a job started early")
        self.run.expect(effect.plan in peer.files, "a job started without its files")
        if self.starts[effect.plan]:
            reachable = [self.by_id[each].timetable for each in (peer.id, *peer.links)]
            is_known = any(effect.plan in each.plans and each.progress(effect.plan).job for each in reachable)
            self.run.sample("started twice without a partition" if is_known else "started twice across a partition", 1)
        self.starts[effect.plan].append(peer)
        peer.timetable.started(effect, "", self.now(peer))

    def disturb(self) -> None:
        if self.rng.random() < 0.25:
            sides = self.rng.choice((1, 1, 2, 3))
            for peer in self.peers:
                peer.side = self.rng.randrange(sides)
        else:
            for peer in self.rng.sample(self.peers, max(1, len(self.peers) // 8)):
                if peer.runs:
                    peer.runs = False
                else:
                    peer.start()
        self.relink()

    def change_role(self) -> None:
        """Change one of the later half of the peers; the earlier half submits the jobs."""
        admin, subject = self.rng.choice(self.peers[:ADMINS]), self.rng.choice(self.peers[len(self.peers) // 2 :])
        if admin.runs:
            change = RoleChange((subject.id,), self.rng.choice(list(MeshRole)))
            topic, payload = admin.policy.table.propose(change, admin.chain, admin.policy.chains)
            admin.replica.publish(topic, payload, self.now(admin))
            self.changes.add(topic)
            self._flush(admin)
            self._await_change(topic, admin, dict(admin.links), self.simulation.now)

    def _await_change(self, topic: str, admin: _Peer, links: dict[PeerId, int], since: float) -> None:
        reachable = [self.by_id[each] for each, link in links.items() if admin.links.get(each) == link]
        if all(topic in each.policy.table.applied for each in reachable):
            self.run.sample("role change in force", self.simulation.now - since)
        else:
            self.simulation.after(0.05, self._await_change, topic, admin, links, since)

    def schedule(self) -> None:
        if (peer := self.rng.choice(self.peers[: len(self.peers) // 2])).runs:
            times = StartTimes(self.now(peer) + self.rng.uniform(2, 25))
            plan = JobPlan(JobTicket(peer.id, self.now(peer)), "job.wit", times, "", ("0" * 64, 0), 3)
            name = peer.timetable.add(plan, str(len(self.starts)), self.now(peer))
            self.starts[name] = []
            peer.files.add(name)
            self._flush(peer)

    def work(self) -> None:
        if (peer := self.rng.choice(self.peers)).runs:
            self.used_s += 60
            peer.usage.add(datetime.date(2027, 1, 15), f"job{self.rng.randrange(3)}", "", Person("owner"), 60, 100)
            peer.usage.publish(self.now(peer))
            self._flush(peer)


def play_bulletin(run: Run) -> None:
    """Act and disturb at random, then let all peers return and compare them."""
    studio, simulation = _Studio(run), run.simulation
    for action, every_s in ((studio.disturb, 4), (studio.change_role, 6), (studio.schedule, 6), (studio.work, 6)):
        for _ in range(int(run.duration_s / every_s)):
            simulation.after(2 + studio.rng.random() * run.duration_s, action)
    simulation.run(run.duration_s + 2)
    for peer in studio.peers:
        peer.side = 0
        if not peer.runs:
            peer.start()
    studio.relink()
    simulation.run(simulation.now + CALM_S)
    for peer in studio.peers:
        run.sample("role changes lost", len(studio.changes.difference(peer.policy.table.applied)))
        run.expect(peer.policy.table.assigned == studio.peers[0].policy.table.assigned, "peers disagree on roles")
        hours = sum(row.device_hours for row in usage_rows(peer.replica.records(KIND), UsageQuery(), bool))
        run.expect(abs(3600 * hours - studio.used_s) < 1e-6, "usage does not add up")
    for starts in studio.starts.values():
        run.sample("scheduled jobs", 1)
        run.sample("scheduled jobs dropped", not starts)


BULLETIN: Final = Scenario(
    "bulletin",
    "Admins change roles and members schedule jobs, while peers die and the network splits.",
    play_bulletin,
    (
        Figure("role change in force", "count", ""),
        Figure("role change in force", "max", limit=5.0),
        Figure("role changes lost", "sum", "", 0),
        Figure("scheduled jobs", "sum", ""),
        Figure("scheduled jobs dropped", "sum", "", 0),
        Figure("started twice without a partition", "sum", "", 0),
        Figure("started twice across a partition", "sum", ""),
    ),
    sizes=(12,),
    seeds=10,
    long_seeds=200,
)
