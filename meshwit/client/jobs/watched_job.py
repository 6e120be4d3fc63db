"""A job that is followed wherever it goes, even if the peer that reports it is gone.

In that case another running peer of this device is searched for a limited time, and asked for the job by its id: the
mesh knows the new leader.
"""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from meshwit.client.connection.control_client import ControlClient, NoAnswerError, find_all
from meshwit.client.connection.job_client import PeerGoneError, PeerLostError, RemoteJob
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_outline import JobOutline
from meshwit.peer.protocol.job_script import JobScript

WATCH_AGAIN_S: Final = 60.0
LOOK_EVERY_S: Final = 0.5

FindClient = Callable[[], ControlClient | None]
"""Returns a running peer of this device, if there is one; called repeatedly."""


class RunningPeers:
    """Returns the running peers of a home folder in turn, since the first may belong to another mesh."""

    def __init__(self, home: Path | None = None) -> None:
        self._home = home
        self._turn = -1

    def __call__(self) -> ControlClient | None:
        running, _ = find_all(self._home)
        self._turn += 1
        return running[self._turn % len(running)].client if running else None


class _Search:
    """The search for another peer that knows the job."""

    def __init__(self, gone: PeerGoneError, until: float) -> None:
        self.why: PeerError = gone
        self.until = until
        self.next = 0.0


class WatchedJob:
    """A job with the methods of `RemoteJob`, which survives the loss of its peer. Call it from one thread, `cancel`
    from any.

    Args:
        job: the job as it is followed at first.
        attach: follows it through another peer. Raises PeerError.
        find_client: returns such peers.
        say: notifies the user of the search.
        within_s: limit for the search.
    """

    def __init__(
        self,
        job: RemoteJob,
        attach: Callable[[ControlClient], RemoteJob],
        find_client: FindClient,
        say: Callable[[str], None],
        within_s: float | None = None,
    ) -> None:
        self._job = job
        self._attach = attach
        self._find_client = find_client
        self._say = say
        self._within_s = WATCH_AGAIN_S if within_s is None else within_s
        self._search: _Search | None = None
        self._held_until = 0.0
        self._cancelling = False

    @property
    def id(self) -> str:
        """Id of the job, unique in the mesh."""
        return self._job.id

    @property
    def script(self) -> JobScript | None:
        """The script and the job in it, if a peer has sent it."""
        return self._job.script

    @property
    def outline(self) -> JobOutline | None:
        """The outline of a job that was submitted unchecked."""
        return self._job.outline

    def wait(self, timeout_s: float | None = None) -> Outcome | None:
        """The outcome, or None if there is none yet after `timeout_s`.

        Raises:
            PeerGoneError: the peer is gone, and no other was found that knows the job.
            PeerError: see `RemoteJob.wait`.
        """
        until = None if timeout_s is None else time.monotonic() + timeout_s
        while True:
            left_s = None if until is None else max(0.0, until - time.monotonic())
            if self._search is None:
                try:
                    outcome = self._job.wait(left_s)
                    if outcome is None or outcome.state is not JobState.HELD or not self._has_resumed():
                        return outcome
                except PeerGoneError as gone:
                    self._search = _Search(gone, time.monotonic() + self._within_s)
                    self._say("the peer of this device is gone; looking for the job elsewhere")
            elif not self._find_again(self._search):
                time.sleep(LOOK_EVERY_S if left_s is None else min(LOOK_EVERY_S, left_s))
                if left_s == 0.0:
                    return None

    def pause(self) -> None:
        """Start no new tasks until `resume`; running tasks finish."""
        self._job.pause()

    def resume(self) -> None:
        """Start tasks again."""
        self._job.resume()

    def cancel(self) -> None:
        """End the job; if its peer is gone, as soon as the job is found again."""
        self._cancelling = True
        self._job.cancel()

    def kill(self) -> None:
        """Cancel the job and stop searching for it."""
        self._job.kill()
        if self._search is not None:
            self._search.until = 0.0

    def close(self) -> None:
        """Stop following the job; it continues."""
        self._job.close()

    def _has_resumed(self) -> bool:
        """True if a held job, which only waited for this device to come back, is followed again. Takes up to
        `within_s`."""
        self._held_until = self._held_until or time.monotonic() + self._within_s
        while time.monotonic() < self._held_until:
            try:
                client = self._find_client()
                if client is not None:
                    view = next(one for one in client.jobs_like(self.id) if one.id == self.id)
                    if view.to_decide:
                        return False
                    if view.state != JobState.HELD:
                        self._job = self._attach(client)
                        self._held_until = 0.0
                        return True
                    if client.runtime.for_command and view.submitter_id == client.mesh().me.id:
                        client.resume_job(self.id)  # unlike that of `meshwit up`, such a peer resumes no job by itself
            except NoAnswerError, PeerLostError:
                pass
            except PeerError, StopIteration:
                return False
            time.sleep(LOOK_EVERY_S)
        return False

    def _find_again(self, search: _Search) -> bool:
        now = time.monotonic()
        if now >= search.until:
            hint = f"it may continue elsewhere. To follow it again: meshwit up, then meshwit attach {self.id}"
            hint += f"; if it is interrupted and its devices stay off: meshwit resume {self.id}"
            raise PeerGoneError(f"the job was not found again: {search.why.message}", hint)
        if now < search.next:
            return False
        search.next = now + LOOK_EVERY_S
        try:
            client = self._find_client()
            if client is None:
                return False
            self._job = self._attach(client)
        except NoAnswerError, PeerLostError:
            return False
        except PeerError as reason:  # the peer may not know the job yet
            search.why = reason
            return False
        self._search = None
        self._say("found the job again")
        if self._cancelling:
            self._job.cancel()
        return True
