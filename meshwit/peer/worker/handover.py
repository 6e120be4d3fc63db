"""The worker's side of a handover to a new leader, and the batch adoption that follows. Core.

The worker reports its unfinished batches and retained results. The leader's `OpenStep` then adopts some batches and
receives the results they produced meanwhile.
"""

from collections import deque
from collections.abc import Sequence

import msgspec

from meshwit.attempts.claims import ClaimKind, ConnectionClaim
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import (
    BatchesBegun,
    ClaimRequest,
    HandoverDone,
    ItemsReturned,
    KeptResults,
    OpenStep,
    StepUnguarded,
    span,
)
from meshwit.peer.worker.effects import Effect, ForgetItems, SendToLeader
from meshwit.peer.worker.hosted_step import HostedStep
from meshwit.peer.worker.orphaned_steps import HELD_NUMBERS_MAX, OrphanedSteps, StepHandover
from meshwit.peer.worker.retained_results import RetainedResults


def hand_over(job: str, term: Term, orphans: OrphanedSteps, retained: RetainedResults) -> list[Effect]:
    """Send a term's leader everything held here for a job that it has not received."""
    leader = term.leader
    held = [SendToLeader(leader, each) for each in orphans.hand_over(job, leader, retained.serial)]
    results = [
        SendToLeader(
            leader,
            KeptResults(
                *results.key,
                results.done.items,
                results.done.header,
                results.done.blobs,
                results.origin.epoch,
                results.origin.leader,
                results.origin.since,
            ),
            results.buffers,
        )
        for results in retained.take_undelivered(job, term)
    ]
    return [*held, *results, SendToLeader(leader, HandoverDone(job, term.epoch))]


def may_adopt(handover: StepHandover | None, opened: OpenStep) -> bool:
    """True if all batches that a leader adopts have been reported to it."""
    return {old for old, _ in opened.adopted} <= set(() if handover is None else handover.batches)


def keep_adopted(step: HostedStep, opened: OpenStep) -> list[Effect]:
    """Give adopted batches their new numbers, and drop the others."""
    effects: list[Effect] = []
    numbers = dict(opened.adopted)
    step.queue = deque(waiting for waiting in step.queue if waiting.batch.batch in numbers)
    for waiting in step.queue:
        batch = numbers[waiting.batch.batch]
        waiting.batch = msgspec.structs.replace(waiting.batch, step=opened.step, batch=batch)
    for number, running in step.running.items():
        running.wanted = running.wanted and running.number in numbers
        if running.wanted:
            running.number = numbers[running.number]
        else:
            effects.append(ForgetItems(number, list(running.unsettled())))
    return effects


def settled_since(step: HostedStep | None, handover: StepHandover, opened: OpenStep) -> list[int]:
    """Items of adopted batches that were under way at the handover, and are not any more."""
    settled: set[int] = set()
    for old, _ in opened.adopted:
        items = {item for each in handover.batches[old] for item in each}
        settled |= items if step is None else items - step.unsettled(old)
    return sorted(settled)


def send_settled(
    step: HostedStep, handover: StepHandover, settled: Sequence[int], retained: RetainedResults
) -> list[Effect]:
    """Send adopted batches' results since the handover, and return the settled items without one.

    Other batches' results are not sent: they may depend on lost command results.
    """
    effects: list[Effect] = []
    left = set(settled)
    adopted = {item for old, _ in step.opened.adopted for each in handover.batches[old] for item in each}
    for result in retained.since(step.key, handover.serial):
        if not adopted.issuperset(result.done.items.numbers):
            continue
        step.sent += 1
        result.mark, result.heard_by = (step.opening, step.sent), step.term
        left.difference_update(result.done.items.numbers)
        done = msgspec.structs.replace(result.done, step=step.opened.step, number=step.sent)
        effects.append(SendToLeader(step.leader, done, result.buffers))
    back = sorted(left)
    for at in range(0, len(back), HELD_NUMBERS_MAX):
        effects.append(
            SendToLeader(step.leader, ItemsReturned(step.opened.step, span(back[at : at + HELD_NUMBERS_MAX])))
        )
    return effects


def report_begun(step: HostedStep) -> list[Effect]:
    """Report to the leader which adopted batches have begun, and which of their tasks have connected."""
    begun = [batch for batch in step.running.values() if batch.begun and batch.wanted]
    effects: list[Effect] = []
    if begun:
        effects.append(SendToLeader(step.leader, BatchesBegun(step.opened.step, [batch.number for batch in begun])))
    for batch in step.running.values():
        for item in sorted(batch.connected) if batch.wanted else ():
            request = ClaimRequest(step.opened.step, 0, batch.number, item, ConnectionClaim(ClaimKind.CONNECTED))
            effects.append(SendToLeader(step.leader, request))
    if step.is_unguarded:
        effects.append(SendToLeader(step.leader, StepUnguarded(step.opened.step)))
    return effects
