"""Serves a program that waits for each of its calls: a task that answers one call after the other.

The program opens a connection on this device and sends this function as a call like any other. So the task keeps a slot
of the pool, with all limits, until the program ends it. See `client.direct_calls`.
"""

from __future__ import annotations

import pickle
from contextlib import suppress
from typing import Final

from meshwit.peer.exec.local_line import Address, connect
from meshwit.peer.exec.output_capture import Capture
from meshwit.plugins.python import answer_of

SILENCE_MAX_S: Final = 5.0
"""A program that is silent for so long has been stopped, and does not need the slot."""


def serve(address: Address, key: bytes) -> None:
    """Answer the calls of a program until it closes the line."""
    with suppress(OSError), connect(address, key) as line:  # the program has given up, or was ended
        while call := line.receive(SILENCE_MAX_S):
            line.send(_answer(call))


def _answer(call: bytes) -> bytes:
    """The outcome of a call as `Python.CallPickled` returns it, and what it printed."""
    outcome = answer_of(*pickle.loads(call))
    return pickle.dumps((outcome, Capture.current.take()), protocol=5)
