"""Passes the connection claims of this device's tasks to their leaders; see `meshwit.attempts`. Shell."""

import asyncio
import itertools
from collections.abc import Callable
from typing import Final

from meshwit.attempts.causes import OVERTAKEN
from meshwit.attempts.claims import ClaimAnswer, ClaimKind, ConnectionClaim
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import ClaimRequest, ClaimResponse
from meshwit.peer.worker.hosted_step import HostedStep
from meshwit.peer.worker.task_host import TaskHost

RECHECK_S: Final = 0.1
"""How soon a waiting claim notices that its step has ended, or has another leader."""


class ConnectionClaims:
    """The claims that wait for their answers. Create it on the running loop."""

    def __init__(self, host: TaskHost, send: MessageSender[ClaimRequest], refuse: Callable[[int, str], None]) -> None:
        self._host, self._send, self._refuse = host, send, refuse
        self._loop = asyncio.get_running_loop()
        self._serials = itertools.count(1)
        self._pending: dict[tuple[PeerId, int], asyncio.Future[ClaimAnswer]] = {}

    def received(self, leader: PeerId, response: ClaimResponse) -> None:
        """Handle a leader's answer."""
        if (waiting := self._pending.get((leader, response.serial))) is not None and not waiting.done():
            waiting.set_result(response.answer)

    async def ask(self, number: int, item: int | None, claim: ConnectionClaim) -> ClaimAnswer:
        """Ask the leader whether a task of a batch in the pool may connect.

        A task whose step has no leader waits for the next one, since that may have given its item to another device.
        """
        while (step := self._find_step(number)) is not None:
            if step.orphaned_at is not None:
                await asyncio.sleep(RECHECK_S)
                continue
            key, opening, batch = (step.leader, next(self._serials)), step.opening, step.running[number]
            waiting = self._pending[key] = asyncio.Future[ClaimAnswer]()
            try:
                self._send(step.leader, ClaimRequest(step.opened.step, key[1], batch.number, item, claim))
                while not waiting.done() and self._is_led(number, opening):
                    await asyncio.wait([waiting], timeout=RECHECK_S)
            finally:
                del self._pending[key]
            if waiting.done():
                if waiting.result().refusal is None and item is not None and claim.kind is not ClaimKind.PORT:
                    batch.connected.add(item)
                return waiting.result()
        return ClaimAnswer(OVERTAKEN)

    def withdraw(self, number: int, reason: str) -> None:
        """Refuse a step that this device is unfit for, once its connected tasks have ended."""
        step = self._host.hosted(number)
        if step is None or not any(batch.connected for batch in step.running.values()):
            self._refuse(number, reason)
        else:
            step.is_withdrawing = True
            self._loop.call_later(RECHECK_S, self.withdraw, number, reason)

    def _find_step(self, number: int) -> HostedStep | None:
        step = self._host.hosted(self._host.batches.step_number(number))
        return step if step is not None and step.running[number].wanted else None

    def _is_led(self, number: int, opening: int) -> bool:
        step = self._find_step(number)
        return step is not None and step.orphaned_at is None and step.opening == opening
