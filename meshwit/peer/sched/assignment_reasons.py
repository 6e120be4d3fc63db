"""Explains why an item ran where it did, from the ledger of its step."""

from __future__ import annotations

from typing import Final

from meshwit.peer.sched.ledger import ItemState, Reason, StepLedger
from meshwit.peer.sched.pending import Pending

_WORDS: Final = {
    Reason.SHARE: "it had capacity, and the item was next",
    Reason.LONGEST: "the item was the longest left, and this peer would finish it in time",
    Reason.FITS: "the item was the longest that this peer would finish before the end of the step",
    Reason.END_GAME: "the others would have finished it later",
    Reason.AGAIN: "it came back from another peer, and this one had capacity",
    Reason.DUPLICATE: "a second run, since the first was expected to end last and this peer was free",
    Reason.MOVED: "moved, since it would have delayed the step on its first peer, and little work was lost",
    Reason.NEAR: "it has the item's data",
    Reason.FETCHED: "it lacks the data, but moving it takes less time than waiting for a peer that has it",
    Reason.LEARNING: "the first items go to all peers, to measure how long they take",
    Reason.ELSEWHERE: "the item failed on another peer, and is tried here before it counts as failed",
    Reason.ADOPTED: "it already had the item when this leader took over",
}


def reasons(ledger: StepLedger, pending: Pending, item: int) -> list[str]:
    """One sentence for each assignment of the item; then its present place, if it is not finished."""
    if not 0 <= item < len(ledger.states):
        return [f"there is no item {item}"]
    numbers = ledger.given(item)
    texts = [_given(ledger, number) for number in numbers]
    if item in pending:
        texts.append("waiting for a peer")
    elif ledger.states[item] == ItemState.ASIDE:
        texts.append("set aside: it is not run again")
    elif ledger.states[item] == ItemState.FINISHED and not numbers:
        texts.append("its result was known before")
    return texts


def _given(ledger: StepLedger, number: int) -> str:
    reason = Reason(ledger.batch_reason[number])
    peer = ledger.peers[ledger.batch_peer[number]]
    expected = ledger.batch_expected[number]
    length = f", expected to take {expected:.3g} s" if expected == expected else ""
    return f"given to {peer} in batch {number}{length}: {_WORDS[reason]}"
