"""Keeps a link to one peer: dials again whenever there is none. Shell."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence

from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.settings import LinkSettings

Dial = Callable[[Sequence[Address], Address | None], Awaitable[object]]
"""Dials these addresses; the second argument is the last good one. Raises LinkError."""


class Redialer:
    """Dials one peer until `stop`.

    After a link has ended the first dial comes at once. The pause before the next doubles from `redial_first_s` to
    `redial_longest_s`, each drawn from its upper half (`jitter`). It starts from the beginning after a link that
    lasted.
    """

    def __init__(
        self,
        dial: Dial,
        failed: Callable[[LinkError], None],
        addresses: Sequence[Address],
        settings: LinkSettings,
        jitter: Callable[[], float],
    ) -> None:
        self.linked = False
        self._dial = dial
        self._failed = failed
        self._addresses = list(addresses)
        self._settings = settings
        self._jitter = jitter
        self._last: Address | None = None
        self._pause_s = 0.0
        self._up_at = 0.0
        self._changed = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._task = self._loop.create_task(self._run())

    def set_addresses(self, addresses: Sequence[Address]) -> None:
        """Sets the addresses to dial; new ones are tried at once."""
        if list(addresses) != self._addresses:
            self._addresses = list(addresses)
            self.reset_backoff()

    def reset_backoff(self) -> None:
        """Dial immediately if there is no link, and reset the backoff."""
        self._pause_s = 0.0
        self._changed.set()

    def link_up(self, address: Address) -> None:
        """Records a new link, no matter who dialled; `address` is where the peer can be dialled."""
        self.linked = True
        self._last = address
        self._up_at = self._loop.time()
        self._changed.set()

    def link_down(self) -> None:
        """Records the end of the link."""
        self.linked = False
        if self._loop.time() - self._up_at >= self._settings.redial_longest_s:
            self._pause_s = 0.0
        self._changed.set()

    def stop(self) -> asyncio.Task[None]:
        """Stops dialling; returns the task, which is about to end."""
        self._task.cancel()
        return self._task

    async def _run(self) -> None:
        while True:
            self._changed.clear()
            if self.linked:
                await self._changed.wait()
                continue
            try:
                await self._dial(self._ordered_addresses(), self._last)
            except LinkError as error:
                self._failed(error)
            if self.linked:
                self._pause_s = 0.0
                continue
            settings = self._settings
            self._pause_s = min(settings.redial_longest_s, max(settings.redial_first_s, 2 * self._pause_s))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._pause_s * self._jitter()):
                    await self._changed.wait()

    def _ordered_addresses(self) -> list[Address]:
        """The addresses, the last good one first."""
        return list(dict.fromkeys([*([self._last] if self._last else []), *self._addresses]))
