"""What a worker process offers to the code around its running task."""

from collections.abc import Callable
from typing import Any, ClassVar

from meshwit.attempts.claims import GRANTED, ClaimConnection


class RunningTask:
    """The task on the main thread of this worker process."""

    process_number = 1
    """The number of this process among those of its caller on this device."""

    has_connected = False
    """Set by whatever has let it connect. Its failure then counts, and its result is sent at once."""

    own_addresses: ClassVar[set[int | str]] = set()
    """The ports of `localhost` and the paths on which meshwit itself listens for this process."""

    abandon: Callable[[BaseException], None]
    """Reports it as failed and ends the process. The calling thread must keep the task from returning meanwhile."""

    claim: ClassVar[ClaimConnection] = lambda _: GRANTED
    """Asks whether it may connect. Any thread may call it."""

    encode_result: ClassVar[Callable[[Any], bytes]] = lambda _: b""
    """Encodes its value for `CommittedCalls`. The result is empty if that is large, or refers to blobs."""
