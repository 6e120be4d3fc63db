"""Async API for asyncio and trio: `await meshwit.aio.peers()`.

Each function runs its counterpart in `meshwit` or `meshwit.control` on a thread. Jobs are directly awaitable.
"""

import functools
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

import anyio.to_thread

from meshwit import control
from meshwit.client import mesh
from meshwit.peer.control.views import MeshEvent


def _on_a_thread[**P, T](function: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
    @functools.wraps(function)
    async def call_in_thread(*args: P.args, **kwargs: P.kwargs) -> T:
        return await anyio.to_thread.run_sync(functools.partial(function, *args, **kwargs))

    return call_in_thread


peers = _on_a_thread(mesh.peers)
jobs = _on_a_thread(mesh.jobs)
submit = _on_a_thread(mesh.submit)
attach = _on_a_thread(mesh.attach)
up = _on_a_thread(control.up)
down = _on_a_thread(control.down)
state = _on_a_thread(control.state)
doctor = _on_a_thread(control.doctor)
metrics = _on_a_thread(control.metrics)
bench = _on_a_thread(control.bench)
rest = _on_a_thread(control.rest)
limit = _on_a_thread(control.limit)
invite = _on_a_thread(control.invite)
approve = _on_a_thread(control.approve)
people = _on_a_thread(control.people)
set_person = _on_a_thread(control.set_person)
remove_person = _on_a_thread(control.remove_person)
queue = _on_a_thread(control.queue)
usage = _on_a_thread(control.usage)
device = _on_a_thread(control.device)
mine = _on_a_thread(control.mine)
expel = _on_a_thread(control.expel)
forget = _on_a_thread(control.forget)
leave = _on_a_thread(control.leave)
plan = _on_a_thread(control.plan)
resume = _on_a_thread(control.resume)
install = _on_a_thread(control.install)
service = _on_a_thread(control.service)
dashboard = _on_a_thread(control.dashboard)
render = _on_a_thread(control.render)
blender = _on_a_thread(control.blender)
new = _on_a_thread(control.new)
activities = _on_a_thread(control.activities)
fmt = _on_a_thread(control.fmt)


async def events(after: int | None = None) -> AsyncIterator[MeshEvent]:
    """Yield mesh events from the first iteration onward, or `after` an event number, until the peer stops."""
    found = await anyio.to_thread.run_sync(control.events, after)
    while (event := await anyio.to_thread.run_sync(next, found, None, abandon_on_cancel=True)) is not None:
        yield event
