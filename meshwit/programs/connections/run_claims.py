"""Sends the connection claims of one attempt at a command."""

import hashlib
import threading

import msgspec

from meshwit.attempts.causes import OVERTAKEN, Discard, DiscardError, DiscardReason
from meshwit.attempts.claims import ClaimAnswer, ClaimKind, ConnectionClaim
from meshwit.attempts.running_task import RunningTask
from meshwit.programs.messages import RunReply, RunRequest


class RunClaims:
    """The claims of one attempt.

    Attributes:
        has_connected, refusal: see `RunReply`.
    """

    def __init__(self, request: RunRequest) -> None:
        self.has_connected = False
        self.refusal: Discard | None = None
        self._command, self._lock = request.command, threading.Lock()

    def send(self, claim: ConnectionClaim) -> ClaimAnswer:
        """Wait for the leader's answer to a claim. Any thread may call it."""
        key = hashlib.blake2b(self._command, digest_size=16).digest()
        return RunningTask.claim(msgspec.structs.replace(claim, key=key))

    def connect(self, claim: ConnectionClaim) -> ClaimAnswer:
        """Send a claim, and count as connected from now on unless it is refused."""
        with self._lock:
            answer = ClaimAnswer(self.refusal) if self.refusal else self.send(claim)
            self.refusal = answer.refusal
            self.has_connected |= self.refusal is None or not claim.kind.is_first
            RunningTask.has_connected |= self.has_connected
            return answer

    def start_in_place(self) -> None:
        """Wait until the run may work on the caller's files. Raises DiscardError if it never may."""
        if self.connect(ConnectionClaim(ClaimKind.STARTING)).refusal:
            raise DiscardError(OVERTAKEN)

    def conclude(self, reply: RunReply) -> RunReply:
        """Add to a reply what has become of the claims. Raises DiscardError if another attempt has the item."""
        observed = reply.observations
        has_connected = self.has_connected or bool(observed and observed.has_connected)
        RunningTask.has_connected |= has_connected
        refusal = self.refusal or (observed.fault.as_discard() if observed and observed.fault else None)
        if refusal and refusal.reason is DiscardReason.OVERTAKEN and not has_connected:
            raise DiscardError(OVERTAKEN)
        if observed is not None:
            observed.has_connected = has_connected
        if self.refusal and not has_connected:  # it was killed, or has not started
            return msgspec.structs.replace(reply, refusal=self.refusal, signal=0, changes={})
        return msgspec.structs.replace(reply, has_connected=has_connected, refusal=self.refusal)
