"""Shared links of peers that run in the test's event loop. Requests block, so each is made on a thread."""

import asyncio

from meshwit.client.connection.control_client import find_all
from tests.peer.control.visitors import Visitor
from tests.peer.people.studio import view_when


async def client_of(device):
    [running], _ = await asyncio.to_thread(find_all, device.home)
    return running.client


async def share(device, name: str, may: str) -> Visitor:
    return Visitor(await asyncio.to_thread((await client_of(device)).share_page, name, may))


async def post(visitor: Visitor, route: str, **body):
    """Status and answer."""
    return await asyncio.to_thread(visitor, "POST", f"/v1/{route}", body)


async def start(visitor: Visitor, statements: str, **more) -> str:
    status, job = await post(visitor, "start", text=f"Job:Main() {{ {statements} }}", **more)
    assert status == 200, job
    return job


async def outcome_of(device, job: str):
    await view_when(device, job, lambda view: view.state != "scheduled")
    run = await device.peer.parts.jobs.attach(job, lambda _: None)
    try:
        return await run.outcome()
    finally:
        run.detach()
