"""Decides whether a task on another device means its caller's device by `localhost`."""

import asyncio
from pathlib import Path

import msgspec

from meshwit.peer.leader.running_job import RunningJob
from meshwit.system.connections import UNKNOWN_LISTENER, find_listener
from meshwit.workspace.ahead.stand_in import find_stand_in
from meshwit.workspace.file_view.queries import CallerProfile


async def means_caller(job: RunningJob, port: int, listener: int, *, has_home: bool) -> bool:
    """Return whether a connection to a port must be made on the caller's device.

    Args:
        listener: see `find_listener`, on the task's device.
        has_home: the caller's device runs tasks too. A job that keeps away from it may mean a service of its workers.
    """
    if job.folder_setup and (stand_in := await asyncio.to_thread(find_stand_in, Path(job.folder_setup.folder))):
        ports = msgspec.msgpack.decode(stand_in.profile, type=CallerProfile).ports if stand_in.profile else None
        return ports is None or port in ports
    if listener and not has_home:
        return False
    own = await asyncio.to_thread(find_listener, port)
    return own == UNKNOWN_LISTENER or own not in (0, listener)
