"""A `World` whose logs also hold electorates, and whose peers learn why another has gone."""

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Electorate, LogId
from meshwit.peer.replication import effects as do
from tests.peer.replication.succession_world import Node, World

JOB = "job"


class SplitWorld(World):
    """The first peer submits the job. Its standbys could continue it if it `is_portable`."""

    def __init__(self, names: str, standbys: int = 2, *, is_portable: bool = True, is_released: bool = False) -> None:
        self.electorates: dict[tuple[LogId, int], Electorate] = {}
        """By the length of the log that ends with it."""
        self.submitter = PeerId(names[0])
        super().__init__(*names)
        for node in self.nodes.values():
            node.core.find_submitters(lambda _: self.submitter)
        self.lead(self.submitter, JOB, standbys)
        leader = self[self.submitter]
        self.perform(leader, leader.core.set_portable(JOB, is_portable=is_portable, is_released=is_released))
        self.settle()

    def connects(self, name: str) -> bool:
        """Record a result at a leader, and return whether one of its tasks may connect after that."""
        node = self[name]
        if (term := node.core.leading_term(JOB)) is None:
            return False
        self.perform(node, node.core.connect(JOB))
        self.write(name, count := node.core.jobs[JOB].versions[term.log] + 1)
        question, effects = node.core.confirm(JOB)
        self.perform(node, effects)
        self.settle()
        return node.core.is_confirmed(JOB, count, question)

    def connecting(self) -> str:
        """The peers whose tasks may connect, once all leases have had time to end."""
        self.run(12.0)
        return "".join(name for name, node in self.nodes.items() if node.alive and self.connects(name))

    def awaited(self, name: str) -> str:
        """The peers for which the job waits at one."""
        return "".join(sorted(self[name].core.list_awaited(JOB)))

    def split(self, *groups: str, is_noticed: bool = True) -> None:
        """Separate groups of peers. Their links end only if that `is_noticed`."""
        pairs = [(a, b) for at, one in enumerate(groups) for other in groups[:at] for a in one for b in other]
        self.cuts |= {frozenset(map(PeerId, pair)) for pair in pairs}
        if is_noticed:
            self.cut(*pairs)
            for pair in pairs:
                for here, there in (pair, pair[::-1]):
                    self.perform(self[here], self[here].core.died(PeerId(there), self.now, has_stopped=False))

    def stop(self, *names: str) -> None:
        """End processes whose hosts then refuse connections."""
        self.kill(*names)
        for name in names:
            for node in self.nodes.values():
                if node.alive and self.connected(node, self[name]):
                    self.perform(node, node.core.died(PeerId(name), self.now, has_stopped=True))
        self.settle()

    def restart(self, name: str) -> None:
        """Start a process again with the records on its disk."""
        super().restart(name)
        node = self[name]
        node.core.find_submitters(lambda _: self.submitter)
        node.core.jobs[JOB].standing.electorate = self._latest(node.disk[JOB])

    def resume(self, name: str, *, is_asked: bool) -> None:
        """Continue the job where it has no leader."""
        node = self[name]
        self.perform(node, node.core.gather(JOB))
        self.settle()
        self.perform(node, node.core.resume(JOB, 0.0, 2, self.now, is_asked=is_asked))
        self.settle()

    def perform(self, node: Node, effects: list[do.Effect]) -> None:
        """Perform effects, as `ReplicationService` does."""
        for effect in effects:
            super().perform(node, [effect])
            if isinstance(effect, do.RecordElectorate):
                log = effect.electorate.term.log
                count = node.disk[JOB][log] = node.core.jobs[JOB].versions[log] + 1
                self.electorates[log, count] = effect.electorate
                self.perform(node, node.core.written(JOB, count))
                node.inbox.append(lambda log=log, count=count: node.core.stored(JOB, log, count, None, self.now))
                self.perform(node, node.core.recorded(JOB, effect.electorate, count))

    def _find_electorate(self, sent: do.SendRecords) -> Electorate | None:
        return self._latest({sent.log: sent.stop})

    def _latest(self, versions: dict[LogId, int]) -> Electorate | None:
        held = [each for (log, count), each in self.electorates.items() if count <= versions.get(log, 0)]
        return max(held, key=lambda each: (each.term, each.number), default=None)
