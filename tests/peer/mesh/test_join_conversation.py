"""A joining over a real stream: messages stay in order, deadlines hold, and the stream is always closed."""

import asyncio
import time

import pytest

from meshwit.peer.mesh.membership.join_conversation import JoinConversation
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.trust.join_effects import Admit, JoinRefused, RefusalKind, SendMessage, Show
from tests.peer.mesh.small_peers import LinkedProfile, run_in_mesh, until


class Counting:
    """A state machine that answers a number of messages by the next number and is then over; it gives up after
    `life_s`."""

    def __init__(self, answers: int, life_s: float = 20.0) -> None:
        self.heard: list[bytes] = []
        self.left = answers
        self.deadline: float | None = time.time() + life_s

    def receive(self, raw: bytes, now: float) -> list:
        self.heard.append(raw)
        self.left -= 1
        if not self.left:
            self.deadline = None
        return [SendMessage(b"%d" % (int(raw) + 1)), Show(raw.decode(), "")]

    def tick(self, now: float) -> list:
        self.deadline = None
        return [JoinRefused("nobody answered", "", RefusalKind.TIMEOUT)]

    def next_deadline(self) -> float | None:
        return self.deadline


def over_a_stream(tmp_path, test) -> None:
    """Runs `test(near, far)` with the two ends of a stream."""

    async def main(ada) -> None:
        far: asyncio.Future = asyncio.get_running_loop().create_future()
        gone = asyncio.Event()

        async def serve(stream) -> None:
            far.set_result(stream)
            await gone.wait()

        ada.links.on_join = serve
        bob = LinkedProfile(tmp_path, "bob")
        try:
            near = await bob.links.open_join(ada.address)
            await test(near, await far)
        finally:
            gone.set()
            await bob.close()

    run_in_mesh(tmp_path, "ada", main)


def test_messages_are_exchanged_in_order(tmp_path):
    async def test(near, far):
        machines = Counting(5), Counting(5)
        effects: tuple[list, list] = [], []
        talks = [
            JoinConversation(machine, stream, reported.append)
            for machine, stream, reported in zip(machines, (near, far), effects, strict=True)
        ]
        await asyncio.gather(talks[0].run([SendMessage(b"0")]), talks[1].run([]))
        assert machines[1].heard == [b"0", b"2", b"4", b"6", b"8"] and machines[0].heard == [
            b"1",
            b"3",
            b"5",
            b"7",
            b"9",
        ]
        assert [effect.words for effect in effects[0]] == ["1", "3", "5", "7", "9"]
        assert talks[0].ended and talks[1].ended

    over_a_stream(tmp_path, test)


def test_deadline_ends_conversation(tmp_path):
    async def test(near, far):
        effects: list = []
        await JoinConversation(Counting(1, life_s=0.05), near, effects.append).run([])
        assert [type(effect) for effect in effects] == [JoinRefused] and near.ended
        with pytest.raises(LinkError):
            await far.receive(5.0)

    over_a_stream(tmp_path, test)


def test_past_deadline_is_not_an_error(tmp_path):
    async def test(near, far):
        effects: list = []
        await JoinConversation(Counting(1, life_s=-5.0), near, effects.append).run([])
        assert [type(effect) for effect in effects] == [JoinRefused]

    over_a_stream(tmp_path, test)


def test_remote_may_disconnect_at_any_time(tmp_path):
    async def test(near, far):
        talk = JoinConversation(Counting(1), near, lambda _: None)
        running = asyncio.create_task(talk.run([]))
        await asyncio.sleep(0)
        far.close()
        with pytest.raises(LinkError):
            await running
        assert talk.ended

    over_a_stream(tmp_path, test)


def test_final_user_decision_ends_conversation(tmp_path):
    """The other side need not close the connection, and may be slow to do so."""

    async def test(near, far):
        machine = Counting(1)
        talk = JoinConversation(machine, near, lambda _: None)
        running = asyncio.create_task(talk.run([]))
        await asyncio.sleep(0)
        machine.deadline = None
        talk.perform([SendMessage(b"welcome")])
        assert await far.receive(5.0) == b"welcome"
        with pytest.raises(LinkError):
            await running
        await until(lambda: far.ended)

    over_a_stream(tmp_path, test)


def test_effect_error_closes_stream(tmp_path):
    async def test(near, far):
        def fail(effect: Admit) -> None:
            raise ZeroDivisionError

        with pytest.raises(ZeroDivisionError):
            await JoinConversation(Counting(1), near, fail).run([Show("a b", "")])
        assert near.ended

    over_a_stream(tmp_path, test)


def test_cancellation_closes_stream(tmp_path):
    async def test(near, far):
        running = asyncio.create_task(JoinConversation(Counting(1), near, lambda _: None).run([]))
        await asyncio.sleep(0)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        assert near.ended

    over_a_stream(tmp_path, test)
