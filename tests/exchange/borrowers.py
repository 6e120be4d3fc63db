"""A real peer that sends a lender whatever task messages a test chooses."""

import itertools
from contextlib import suppress

import psutil

from meshwit.model.lending import LendingChange
from meshwit.model.outsiders import outsider_id
from meshwit.peer.protocol.tasks import AssignBatch, CloseStep, OpenStep, Span, StepRefused, TaskResults
from meshwit.programs.messages import RunReply, RunRequest, pack, unpack
from tests.exchange.meshes import find_lenders, meshes, pair
from tests.peer.mesh.small_peers import Device, Lab
from tests.sandboxes import sandbox_of

ITEM = ["load", 0, "Object", "item"]
PROGRAMS = ["activities", "programs"]


def invoke(activity: str, *arguments) -> list:
    return ["invoke", activity, 0, list(arguments or [ITEM]), "Object"]


def constant(value) -> list:
    return ["constant", value, "Object"]


async def lend(device: Device, names=(), where=None, **terms):
    change = LendingChange({"enabled": True, "when": "always"} | terms, list(names), where)
    return await device.peer.exchange.lender.change(change)


def sleepers() -> list[psutil.Process]:
    """The `sleep` commands below this process."""
    found = []
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            found += [process] if process.name() == "sleep" else []
    return found


class ScriptedBorrower:
    def __init__(self, device: Device, lender: Device) -> None:
        self.device, self.lender = device, outsider_id(lender.id)
        self.engine, self.routes = device.peer.parts.jobs.engine, device.peer.exchange.job_routes
        self.received: list = []
        self.routes.to_lender = lambda _, message: message
        self.routes.from_lender = lambda _, message, buffers: self.received.append((message, buffers))
        self._numbers = itertools.count(1)

    def send(self, message, buffers=()) -> None:
        self.routes.send(self.lender, message, buffers)

    def open(self, task, *items, job="job", **fields) -> int:
        header, buffers, blobs = self.engine.codec.encode_with_blobs({"task": task, "captured": []})
        self.send(OpenStep(step := next(self._numbers), job, header, **{"blobs": blobs} | fields), buffers)
        if items:
            self.assign(step, *items)
        return step

    def assign(self, step: int, *items) -> None:
        header, buffers, blobs = self.engine.codec.encode_with_blobs(list(items))
        self.send(AssignBatch(step, next(self._numbers), Span(0, len(items)), header, blobs), buffers)

    def close(self, step: int) -> None:
        self.send(CloseStep(step, cancel=True))

    def request(self, command: str):
        return pack(RunRequest(command.encode()), [], self.engine.blobs)

    def start(self, *commands: str, **fields) -> int:
        return self.open(invoke("Program.Execute"), *map(self.request, commands), **fields)

    def messages(self, step: int, kind) -> list:
        return [each for each in self.received if isinstance(each[0], kind) and each[0].step == step]

    async def take(self, step: int, kind):
        """The step's next message of a kind, with its buffers."""
        await self.device.lab.until(lambda: self.messages(step, kind), f"step {step} reports {kind}")
        self.received.remove(found := self.messages(step, kind)[0])
        return found

    async def outcome(self, step: int):
        """The next value, `TaskFailure` or `StepRefused`."""
        message, buffers = await self.take(step, TaskResults | StepRefused)
        if isinstance(message, StepRefused):
            return message
        if message.failures:
            return next(iter(message.failures.values()))
        assert await self.engine.device.blobs.fetch(message.blobs, [self.lender]) == ""
        return self.engine.codec.decode(message.header, buffers)[0]

    async def run(self, task, item=0, **fields):
        outcome = await self.outcome(step := self.open(task, item, **fields))
        self.close(step)
        return outcome

    async def output(self, step: int) -> str:
        outcome = await self.outcome(step)
        assert isinstance(outcome, tuple | list), outcome
        return unpack(outcome, RunReply).stdout.decode()


async def lending_pair(lab: Lab, tier: str = "", slots: int = 1, **terms) -> tuple[Device, ScriptedBorrower]:
    sandbox_of(tier)
    lender, borrower = await meshes(lab, "attic visitor", slots=slots, allow_pickle=True, functions=("math",))
    await pair(lender, borrower)
    await lend(lender, **terms)
    await find_lenders(borrower, lender)
    return lender, ScriptedBorrower(borrower, lender)
