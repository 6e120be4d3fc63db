"""What the handles of detached maps and runs have in common."""

import math
import time
from typing import Final

from meshwit.client.mesh import running_peer
from meshwit.peer.control.views import UNFINISHED

POLL_S: Final = 0.5


class DetachedJob:
    """A job that needs no connection to its caller. Methods raise PeerError.

    Attributes:
        id: for `after=` and the commands.
    """

    def __init__(self, id: str) -> None:
        self.id = id

    def __repr__(self) -> str:
        return f"<meshwit job {self.id}>"

    def done(self) -> bool:
        """True if the job has ended."""
        return not any(view.state in UNFINISHED for view in running_peer().jobs_like(self.id))

    def cancel(self) -> None:
        """Stop the job, keeping the results so far."""
        running_peer().cancel_job(self.id)

    def _await_end(self, timeout_s: float | None) -> None:
        deadline = math.inf if timeout_s is None else time.monotonic() + timeout_s
        while not self.done():
            if time.monotonic() >= deadline:
                raise TimeoutError(f"the job {self.id} has not ended")
            time.sleep(POLL_S)
