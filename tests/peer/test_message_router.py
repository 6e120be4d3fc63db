"""Message router: workers stop working for a deposed leader."""

from types import SimpleNamespace

from meshwit.model.ids import PeerId
from meshwit.peer.jobs.message_router import MessageRouter
from meshwit.peer.protocol.replication import LeaderQuery, Term
from meshwit.peer.protocol.tasks import OpenStep, StepRefused
from simulations.virtual_loop import run_virtually

ME, OLD, NEW = PeerId("me"), PeerId("old"), PeerId("new")


def sent_messages(
    works_for: set[tuple[PeerId, str]], terms: dict[str, Term], scene, received=None
) -> list[tuple[PeerId, object]]:
    """Messages of a peer that works for these leaders and knows these terms."""
    said: list[tuple[PeerId, object]] = []

    async def play() -> None:
        router = MessageRouter(
            ME,
            lambda peer, message: said.append((peer, message)),
            SimpleNamespace(host=SimpleNamespace(jobs=lambda: works_for), received=received),
            leader_service=SimpleNamespace(reports=SimpleNamespace()),
            replication=SimpleNamespace(term=terms.get, linked=lambda _peer: None, await_connectable=None),
            followers=None,
            wall=lambda: 0.0,
        )
        scene(router)

    run_virtually(play())
    return said


def test_worker_of_deposed_leader_contacts_successor():
    terms = {"job": Term(2, 0, NEW), "other": Term(1, 0, OLD)}
    works_for = {(OLD, "job"), (OLD, "other")}
    assert sent_messages(works_for, terms, lambda router: router.linked(NEW)) == [(NEW, LeaderQuery("job"))]
    assert sent_messages(works_for, terms, lambda router: router.linked(OLD)) == []


def test_worker_contacts_leader_it_hears_about():
    term = Term(2, 0, NEW)
    reported = sent_messages({(OLD, "job")}, {"job": term}, lambda router: router.term_changed("job", term, False))
    assert reported == [(NEW, LeaderQuery("job"))]
    assert sent_messages({(NEW, "job")}, {"job": term}, lambda router: router.term_changed("job", term, False)) == []
    assert sent_messages(set(), {"job": term}, lambda router: router.term_changed("job", term, False)) == []


def opened(epoch: int, job: str = "job") -> OpenStep:
    return OpenStep(7, job, b"", path=(1,), epoch=epoch)


def test_woken_deposed_leader_cannot_open_steps():
    """No peer would ever close it: the present leader has ended the job, or does not know of this worker."""
    known = {"job": Term(2, 0, NEW)}
    hosted: list[tuple[PeerId, OpenStep]] = []

    def scene(router: MessageRouter) -> None:
        for peer, message in ((OLD, opened(1)), (NEW, opened(2)), (OLD, opened(3)), (OLD, opened(1, "unknown"))):
            router.received(peer, message, [])
        router.received(OLD, opened(0), [])  # not kept: nobody takes it over

    reported = sent_messages(set(), known, scene, lambda peer, message, _buffers: hosted.append((peer, message)))
    assert reported == [(OLD, StepRefused(7, "another peer leads this job now"))]
    assert hosted == [(NEW, opened(2)), (OLD, opened(3)), (OLD, opened(1, "unknown")), (OLD, opened(0))]
