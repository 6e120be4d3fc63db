"""Cores of `Leadership` that exchange messages, on links that deliver at once or not at all; disks that count
records."""

from collections import deque
from collections.abc import Callable

from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import Electorate, LogId, StandbyRefusal, Term
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.leadership import Leadership

STEP_S = 0.05


class Node:
    """One peer: its core, its disk, and the effects that its core returned."""

    def __init__(self, name: PeerId) -> None:
        self.name = name
        self.core = Leadership(name)
        self.alive = True
        self.frozen = False
        self.disk: dict[str, dict[LogId, int]] = {}
        self.disk_full = False
        self.refuses = ""
        self.durable: dict[str, int] = {}
        self.taken: list[tuple[str, Term]] = []
        self.to_end: list[str] = []
        self.stepped_down: list[tuple[str, Term]] = []
        self.learned: list[str] = []
        self.finished: list[str] = []
        self.inbox: deque[Callable[[], list[do.Effect]]] = deque()


class World:
    """See the module. Every two peers are linked until `cut`."""

    def __init__(self, *names: str) -> None:
        self.now = 0.0
        self.nodes = {PeerId(name): Node(PeerId(name)) for name in names}
        self.cuts: set[frozenset[PeerId]] = set()
        self.ends: dict[tuple[str, LogId], tuple[int, JobState | None]] = {}
        """Length and outcome of each log whose last record is an `EndRecord`."""
        for node in self.nodes.values():
            for other in self.nodes:
                if other != node.name:
                    self.perform(node, node.core.linked(other, 0.0))
            self.perform(node, node.core.rank(self.nodes))

    def __getitem__(self, name: str) -> Node:
        return self.nodes[PeerId(name)]

    # --- actions of a test -------------------------------------------------------------------------------------------

    def lead(self, name: str, job: str = "job", standbys: int = 2) -> None:
        """Submit a job at a peer."""
        node = self[name]
        node.disk[job] = {(1, node.name): 1}
        self.perform(node, node.core.lead(job, standbys, self.now))
        self.perform(node, node.core.stored(job, (1, node.name), 1, None, self.now))
        self.settle()

    def write(self, name: str, count: int, job: str = "job", *, over: JobState | None = None) -> None:
        """Write the leader's log up to `count` records."""
        node = self[name]
        log = node.core.jobs[job].term.log
        if over not in (None, JobState.HELD):
            self.ends[job, log] = (count, over)
        self.perform(node, node.core.written(job, count))
        if node.disk_full:
            self.perform(node, node.core.on_write_failure(job))
        else:
            node.disk[job][log] = count
            self.perform(node, node.core.stored(job, log, count, over, self.now))
        if over is not None:
            self.perform(node, node.core.ended(job, over))
        self.settle()

    def kill(self, *names: str) -> None:
        """End processes; their links close."""
        for name in names:
            self[name].alive = False
            self[name].inbox.clear()
        for name in names:
            for node in self.nodes.values():
                if node.alive and frozenset((node.name, name)) not in self.cuts:
                    self.perform(node, node.core.unlinked(PeerId(name), self.now))
                    self.rank(node)
        self.settle()

    def restart(self, name: str) -> None:
        """Start a process again with the records on its disk."""
        old = self[name]
        node = self.nodes[old.name] = Node(old.name)
        node.disk, node.disk_full = old.disk, old.disk_full
        for job, versions in node.disk.items():
            if not versions:  # it had just been appointed
                continue
            epoch, leader = head = max(versions)
            count, over = self.ends.get((job, head), (0, None))
            term = Term(epoch, 0, leader)
            node.core.restore(job, versions, term, over if versions[head] >= count else None, self.now)
        for other in self.nodes.values():
            if other.alive and self.connected(node, other):
                for one, two in ((node, other), (other, node)):
                    self.perform(one, one.core.linked(two.name, self.now))
                self.rank(other)
        self.rank(node)
        self.settle()

    def cut(self, *pairs: tuple[str, str]) -> None:
        """End links between pairs of peers."""
        for one, other in pairs:
            self.cuts.add(frozenset((PeerId(one), PeerId(other))))
            for here, there in ((one, other), (other, one)):
                self.perform(self[here], self[here].core.unlinked(PeerId(there), self.now))
                self.rank(self[here])
        self.settle()

    def heal(self) -> None:
        """Restore all links."""
        cuts, self.cuts = self.cuts, set()
        for pair in sorted(map(sorted, cuts)):
            for here, there in (pair, reversed(pair)):
                node = self.nodes[here]
                if node.alive and self.nodes[there].alive:
                    self.perform(node, node.core.linked(there, self.now))
                    self.rank(node)
        self.settle()

    def rank(self, node: Node) -> None:
        """Let all linked peers stand by."""
        linked = [other.name for other in self.nodes.values() if other.alive and self.connected(node, other)]
        self.perform(node, node.core.rank(linked))

    def run(self, seconds: float) -> None:
        """Let time pass."""
        until = self.now + seconds
        while self.now < until:
            self.now += STEP_S
            for node in list(self.nodes.values()):
                if node.alive and not node.frozen:
                    self.perform(node, node.core.tick(self.now))
                    node.core.check()
            self.settle()

    def leaders(self, job: str = "job") -> list[PeerId]:
        """Living peers that lead a job."""
        return [
            node.name
            for node in self.nodes.values()
            if node.alive and job in node.core.jobs and node.core.jobs[job].is_led_here
        ]

    # --- messages and effects ----------------------------------------------------------------------------------------

    def connected(self, one: Node, other: Node) -> bool:
        """True if messages between two peers arrive."""
        return one is not other and frozenset((one.name, other.name)) not in self.cuts

    def settle(self) -> None:
        """Deliver all messages, and those that follow from them."""
        busy = True
        while busy:
            busy = False
            for node in list(self.nodes.values()):
                if node.alive and not node.frozen and node.inbox:
                    self.perform(node, node.inbox.popleft()())
                    node.core.check()
                    busy = True

    def perform(self, node: Node, effects: list[do.Effect]) -> None:
        """Perform effects, as `ReplicationService` does."""
        for effect in effects:
            match effect:
                case do.SendToPeer(peer=peer, message=message):
                    self._to(node, peer, lambda to, m=message: to.core.receive(node.name, m, self.now))
                case do.SendSpec(peer=peer):
                    self._to(node, peer, lambda to, e=effect: self._appointed(to, node.name, e))
                case do.SendRecords(peer=peer):
                    self._to(node, peer, lambda to, e=effect: self._appended(to, node.name, e))
                case do.TakeOver(job=job, term=term, cancelled=cancelled):
                    node.taken.append((job, term))
                    node.to_end += [job] * cancelled
                    node.disk[job][term.log] = 1
                    node.inbox.append(lambda j=job, t=term: node.core.stored(j, t.log, 1, None, self.now))
                case do.StepDown(job=job, term=term):
                    node.stepped_down.append((job, term))
                case do.LogDurable(job=job, upto=upto):
                    node.durable[job] = upto
                case do.JobReplicated(job=job):
                    node.finished.append(job)
                case do.RecordsLearned(job=job):
                    node.learned.append(job)

    def _to(self, node: Node, peer: PeerId, deliver: Callable[[Node], list[do.Effect]]) -> None:
        target = self.nodes[peer]
        if target.alive and self.connected(node, target):
            target.inbox.append(lambda: deliver(target))

    def _appointed(self, node: Node, leader: PeerId, sent: do.SendSpec) -> list[do.Effect]:
        job, term = sent.job, sent.term
        if node.refuses:
            return [do.SendToPeer(leader, StandbyRefusal(job, node.refuses))]
        welcome, effects = node.core.may_stand_by(leader, job, term, self.now)
        if welcome:
            effects += node.core.stand_by(job, term, node.disk.setdefault(job, {}), self.now, sent.durable)
        return effects

    def _appended(self, node: Node, sender: PeerId, sent: do.SendRecords) -> list[do.Effect]:
        welcome, effects = node.core.may_append(
            sender, sent.job, sent.log, sent.first, sent.stop - sent.first, self.now
        )
        if not welcome:
            return effects
        if node.disk_full:
            return [*effects, *node.core.on_store_failure(sent.job, "the disk is full")]
        log = node.disk[sent.job]
        assert sent.first <= log.get(sent.log, 0), "a gap in a log"
        log[sent.log] = max(log.get(sent.log, 0), sent.stop)
        length, over = self.ends.get((sent.job, sent.log), (0, None))
        state = over if sent.first < length <= sent.stop else None
        return [
            *effects,
            *node.core.stored(sent.job, sent.log, log[sent.log], state, self.now, self._find_electorate(sent)),
        ]

    def _find_electorate(self, sent: do.SendRecords) -> Electorate | None:
        """These logs hold none, so that their lengths are those that a test writes."""
        return None
