"""A mesh of several people on loopback, for tests of roles and the queue."""

import asyncio
import time

from meshwit.model.job_options import JobOptions
from meshwit.peer.control.api import JobView, Submission
from tests.peer.mesh import small_peers
from tests.peer.mesh.small_peers import founded

SLEEPS = """
Job:Sleeps(Int:count, Double:seconds)
{
    ObjectCollection:slept = Grid.ForEach(each in Int.Range(0, count)) => Python.Call("time:sleep", [seconds]);
}
"""
OPTIONS = {"slots": 1, "functions": ("time", "secrets")}


async def studio(lab, **roles):
    """The founder's device, then one device for each role; each device's owner has its name in upper case."""
    devices = [await founded(lab, "den", person="DEN", **OPTIONS)]
    for name, role in roles.items():
        token = (await devices[0].peer.invite("token", 1.0, role=role)).text
        devices.append(await lab.device(name).up(invite=token, person=name.upper(), **OPTIONS))
    await lab.until(lambda: all(len(each.linked()) == len(roles) for each in devices), "all are linked")
    names = {each.name.upper() for each in devices}
    await lab.until(lambda: all(roles_at(each).keys() == names for each in devices), "all know the owners")
    return devices


async def second_device(lab, first, name):
    """Another device with the owner of `first`."""
    device = await lab.device(name).up(invite=(await first.peer.invite("token", 1.0, True)).text, mine=True, **OPTIONS)

    def is_known(at) -> bool:
        person_of = at.peer.parts.policy.person_of
        return person_of(device.id) == person_of(first.id) and name in (each.name for each in at.peer.peers())

    await lab.until(lambda: all(is_known(each) for each in lab.devices if each.runs), "all know its name and owner")
    await lab.until(lambda: any(view.own for view in first.peer.peers() if view.name == name), "it counts as own")
    return device


def roles_at(device) -> dict[str, str]:
    return {each.name: each.role for each in device.peer.parts.people.people()}


async def submit(device, count=1000, seconds=0.1, text=SLEEPS, **more):
    asked = Submission(text=text, filename="sleeps.wit", job="Sleeps", arguments=[count, seconds], **more)
    run = await device.peer.parts.jobs.submit(asked, lambda _: None)
    asyncio.current_task().add_done_callback(lambda _: run.detach())
    return run


async def submit_with(device, count=1000, seconds=0.1, guest="", **options):
    return await submit(device, count, seconds, queue=JobOptions(**options), guest=guest)


async def view_when(device, job: str, condition=lambda _: True) -> JobView:
    """Wait until a device lists a job in a certain condition."""
    limit = time.monotonic() + small_peers.PATIENCE_S
    while True:
        views = [each for each in await device.peer.parts.jobs.jobs() if each.id == job]
        if views and condition(views[0]):
            return views[0]
        assert time.monotonic() < limit, views
        await asyncio.sleep(0.05)
