"""Decodes recovered work and gives it to a leader. These functions run through `LeaderService.apply`."""

import io
import pickle
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from meshwit.codec import Buffer, Codec, CodecError
from meshwit.files.received_files import has_deferred_write
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import Effect
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.process.main import send
from meshwit.peer.leader.script.recovered_work import KeptWork
from meshwit.peer.protocol.tasks import KeptResults
from meshwit.peer.replication.store.replay import DecodedHistory, RecordsTooLargeError, Replay


def pack_kept_work(codec: Codec, kept: KeptWork) -> bytes:
    """Serialize the work that a resumed job keeps, so that the peer can pass it to `restore` unread."""
    answers = {path: replace(answer, value=codec.encode(answer.value)) for path, answer in kept.answers.items()}
    results = {path: (list(items), codec.encode(list(items.values()))) for path, items in kept.results.items()}
    send(packed := io.BytesIO(), (replace(kept, answers={}, results={}), answers, results))
    return packed.getvalue()


def restore(leader: JobLeader, codec: Codec, now: float, replay: Replay, packed_work: bytes) -> list[Effect]:
    """Give a leader the job's history before it starts."""
    history = replay.decode(codec)
    leader.journal = history.journal
    if packed_work:
        kept, answers, results = pickle.loads(packed_work)
        for path, answer in answers.items():
            kept.answers[path] = replace(answer, value=codec.decode(*answer.value))
        for path, (numbers, values) in results.items():
            kept.results[path] = dict(zip(numbers, codec.decode(*values), strict=True))
        leader.keep(kept)
    return _learn(leader, history, now)


def learn_records(leader: JobLeader, codec: Codec, now: float, replay: Replay) -> list[Effect]:
    """Give a leader the results that other leaders recorded. Unreadable ones are computed again."""
    try:
        return _learn(leader, replay.decode(codec), now)
    except CodecError, RecordsTooLargeError:
        return []


def _learn(leader: JobLeader, history: DecodedHistory, now: float) -> list[Effect]:
    # One call per step: each call frees slots, which must not get items whose results are in a later record.
    steps: dict[Path, dict[int, Any]] = {}
    for path, numbers, values in history.results:
        results = steps.setdefault(path, {})
        for number, value in zip(numbers, values, strict=False):
            results.setdefault(number, value)
    effects = [
        effect
        for path, results in steps.items()
        for effect in leader.learned(path, list(results), list(results.values()), now)
    ]
    return effects + [effect for each in history.answers for effect in leader.answer_learned(*each, now)]


def learn_results(
    leader: JobLeader, codec: Codec, now: float, message: KeptResults, buffers: Sequence[Buffer], peer: PeerId
) -> list[Effect]:
    """Give a leader the results that a worker kept for an earlier one."""
    numbers = message.items.numbers
    try:
        values = codec.decode(message.header, buffers)
    except CodecError:
        return []
    is_valid = isinstance(values, list) and len(values) == len(numbers) and not any(map(has_deferred_write, values))
    if not is_valid:
        return []
    leader.journal.note_device(message.path, numbers, leader.names.get(peer, ""), None)
    return leader.learned(message.path, numbers, values, now)


def add_warnings(leader: JobLeader, _codec: Codec, _now: float, warnings: list[Diagnostic]) -> list[Effect]:
    """Set the warnings that a leader reports when it starts."""
    leader.keep(KeptWork(warnings=warnings))
    return []
