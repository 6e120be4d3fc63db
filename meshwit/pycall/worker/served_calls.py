"""A task that serves a caller's sequential calls directly.

The caller opens a local connection and submits this function as an ordinary call. The task thus holds a pool slot,
with all its limits, until the caller ends it. See `executor.direct_calls`.
"""

import pickle
from contextlib import suppress
from typing import Final

from meshwit.attempts.running_task import RunningTask
from meshwit.files.output_capture import Capture
from meshwit.pycall.local_connection import Address, connect
from meshwit.pycall.pickling.call_pickles import answer_of
from meshwit.pycall.worker.journalling.change_watch import ChangeWatch

SILENCE_MAX_S: Final = 5.0
"""A caller silent for this long is assumed stopped, and loses the slot."""


def serve(address: Address, key: bytes) -> None:
    """Serve calls until the caller closes the connection."""
    RunningTask.own_addresses.add(address if isinstance(address, str) else address[1])
    with suppress(OSError), connect(address, key) as line:  # the caller has given up, or was ended
        while call := line.receive(SILENCE_MAX_S):
            line.send(_answer(call))


def _answer(call: bytes) -> bytes:
    """The outcome of a call as `Python.CallPickled` returns it, and what it printed."""
    outcome = answer_of(*pickle.loads(call))
    if ChangeWatch.current is not None:
        ChangeWatch.current.end_call()
    return pickle.dumps((outcome, Capture.current.take()), protocol=5)
