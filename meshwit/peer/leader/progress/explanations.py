"""Build a job's outcome, and explain where its items ran and why."""

from collections.abc import Mapping, Sequence

import msgspec

from meshwit.lang.control import Failure
from meshwit.model.display_text import name_activity
from meshwit.model.ids import PeerId
from meshwit.outcome import JobError, JobState, Outcome
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.protocol.peer_contributions import NOBODY, JobAccount, StepAccount


def outcome_of(
    leader: JobLeader | StreamLeader, state: JobState | None = None, failure: Failure | None = None
) -> Outcome:
    """Outcome of a job. `state` and `failure` replace the leader's, for a replay of a job that ended elsewhere."""
    failure = failure if state is not None else leader.failure
    error = None
    if failure is not None:
        script = leader.script
        line = script.line_of(failure.span) if failure.span != (0, 0) else 0
        error = JobError(failure.message, line, failure, script.filename)
    return Outcome(state or leader.state, leader.variables(), leader.returned, leader.trace, error, leader.partial())


def explain(leader: JobLeader | StreamLeader, item: int | None, now: float | None = None) -> list[str]:
    """Human-readable sentences on where a job's latest Grid steps, or one item, ran and why.

    With `now`, they also account for the time of a job that still runs.
    """
    lines: list[str] = []
    names = leader.names
    for place, step in leader.explanations.items():
        lines.append(f"step {place}, {name_activity(step.activity)}: {step.done} of {step.total} items done")
        if item is not None:
            reasons = step.scheduler.explain(item) if item < step.total else [f"it has no item {item}"]
            lines += [f"  {_replace_ids(line, names)}" for line in reasons]
            continue
        for name, count in step.count_by_device(lambda peer: names.get(peer, peer)).most_common():
            lines.append(f"  {name}: {count} item{'s' if count != 1 else ''}")
        lines += [f"  {names.get(peer, peer)}: none, others were expected to finish each sooner" for peer in step.idle]
        lines += [f"  without {name}: {reason}" for name, reason in step.left_out.items()]
    if isinstance(leader, JobLeader):
        lines += [f"line {line}: {message}" for line, message in leader.fallbacks.items()]
    lines = lines or ["it has run no Grid step, or none since a takeover"]
    times = leader.times
    if leader.leads and leader.ledger is not None and now is not None:
        times = leader.ledger.account(now, is_complete=False)
    if times is not None and item is None:
        lines += times.explain(is_complete=leader.state is JobState.COMPLETED)
    return lines


def account_of(leader: JobLeader) -> JobAccount:
    """Who did what in a job that has ended."""
    timeline = leader.timeline.record() if leader.timeline is not None else None
    accounts = [_step_account(place, step.doers, leader.names) for place, step in leader.explanations.items()]
    return msgspec.structs.replace(
        leader.counted,
        lines=explain(leader, None),
        steps=[each for each in accounts if each is not None],
        timeline=timeline,
        items=leader.items.pack(),
    )


def _step_account(place: int, doers: Sequence[PeerId | None], names: Mapping[PeerId, str]) -> StepAccount | None:
    peers = list(dict.fromkeys(each for each in doers if each is not None))[:NOBODY]
    indexes = {peer: index for index, peer in enumerate(peers)}
    if not peers:
        return None
    noted = bytes(NOBODY if each is None else indexes.get(each, NOBODY) for each in doers)
    return StepAccount(place, [names.get(peer, peer) for peer in peers], noted)


def _replace_ids(text: str, names: Mapping[PeerId, str]) -> str:
    """The text with names instead of ids."""
    for peer, name in names.items():
        text = text.replace(peer, name)
    return text
