"""Admissions: a waiting device is listed, admitted after an approval, and removed when it disconnects."""

import asyncio
import contextlib
import os
import time

import pytest

from meshwit.peer.control.api import PeerError
from meshwit.peer.mesh.membership.admissions import PER_HOST_MAX, Admissions
from meshwit.peer.mesh.membership.join_conversation import JoinConversation
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.trust.join_effects import Joined, JoinRefused, Show
from meshwit.peer.trust.join_tokens import read_token
from meshwit.peer.trust.joiner import Joiner
from tests.peer.mesh.small_peers import LinkedProfile, run_in_mesh, until


class AdmittingMember:
    """A member that admits devices, and the events that it reported."""

    def __init__(self, member: LinkedProfile) -> None:
        self.member = member
        self.events: list[tuple[str, str]] = []
        self.taken = {member.name}
        self.asked_for: list = []
        self.own: list[tuple[str, str]] = []
        """Devices let in as such of the same person as another one, with that one."""
        self.admissions = Admissions(member.keeper, self._taken, lambda: [member.address], self._changed, self._invited)
        member.links.on_join = self.admissions.serve

    def _taken(self, joiner) -> set[str]:
        self.asked_for.append(joiner)
        return self.taken

    def _changed(self, kind: str, text: str) -> None:
        self.events.append((kind, text))

    def _invited(self, device, host) -> None:
        self.own.append((device, host))

    def kinds(self) -> list[str]:
        return [kind for kind, text in self.events if text]


class Guest:
    """A device that asks, over a new connection each time."""

    def __init__(self, wired: LinkedProfile, door: AdmittingMember, name: str = "", **options) -> None:
        self.wired = wired
        self.door = door
        self.name = name or wired.name
        self.options = options
        self.effects: list = []
        self.stream = None

    async def ask(self) -> list:
        """Asks, and runs until the joining is over."""
        self.stream = await self.wired.links.open_join(self.door.member.address)
        joiner = Joiner(self.wired.key, self.stream.peer_key, self.name, os.urandom, **self.options)
        with contextlib.suppress(LinkError):
            await JoinConversation(joiner, self.stream, self.effects.append).run(joiner.start(time.time()))
        return self.effects

    def ended(self):
        """The result: Joined or JoinRefused, None if the member closed the connection."""
        return next((each for each in self.effects if isinstance(each, Joined | JoinRefused)), None)


def run_with_joiners(tmp_path, test, names: str = "bob") -> None:
    """Runs `test(door, *devices)`."""

    async def main(ada) -> None:
        door = AdmittingMember(ada)
        devices = [LinkedProfile(tmp_path, each) for each in names.split()]
        try:
            await test(door, *devices)
        finally:
            door.admissions.close()
            for device in devices:
                await device.close()

    run_in_mesh(tmp_path, "ada", main)


def test_pending_device_is_listed_and_approved(tmp_path):
    async def test(door, bob):
        guest = Guest(bob, door)
        asking = asyncio.create_task(guest.ask())
        await until(door.admissions.pending)
        (pending,) = door.admissions.pending()
        assert (pending.id, pending.name, pending.address) == (bob.id, "bob", "127.0.0.1")
        await until(lambda: Show(pending.words, "home") in guest.effects, "both show the same words")
        assert pending.since_s >= 0
        door.admissions.approve(bob.id)
        assert door.admissions.pending() == [] and door.admissions.admitted_lately
        await asking
        joined = guest.ended()
        assert joined.membership.mesh == door.member.keeper.mesh and joined.addresses == (door.member.address,)
        assert door.kinds() == ["pending", "admitted"]
        assert set(door.asked_for) == {bob.id}, "its own name of before is not taken by itself"

    run_with_joiners(tmp_path, test)


def test_approval_closes_connection(tmp_path):
    async def test(door, bob):
        guest = Guest(bob, door)
        asking = asyncio.create_task(guest.ask())
        await until(door.admissions.pending)
        guest.stream._connection.hold()  # it reads nothing any more
        door.admissions.approve(bob.id)
        await until(lambda: not door.admissions._waiting)
        guest.stream._connection.release()
        await asking
        assert isinstance(guest.ended(), Joined)

    run_with_joiners(tmp_path, test)


def test_no_duplicate_or_unknown_approval(tmp_path):
    async def test(door, bob):
        for waiting in ("", "nobody", bob.id):
            with pytest.raises(PeerError, match="is no longer waiting"):
                door.admissions.approve(waiting)
        guest = Guest(bob, door)
        asking = asyncio.create_task(guest.ask())
        await until(door.admissions.pending)
        door.admissions.approve(bob.id)
        with pytest.raises(PeerError):
            door.admissions.approve(bob.id)
        await asking
        assert door.kinds().count("admitted") == 1

    run_with_joiners(tmp_path, test)


def test_disconnected_device_cannot_be_approved(tmp_path):
    async def test(door, bob):
        guest = Guest(bob, door)
        asking = asyncio.create_task(guest.ask())
        await until(door.admissions.pending)
        guest.stream.close()
        (waiting,) = door.admissions._waiting.values()
        while not waiting.conversation.ended:  # until the member's side has noticed, before anything else has run
            await asyncio.sleep(0)
        with pytest.raises(PeerError, match="is no longer waiting"):
            door.admissions.approve(bob.id)
        await asking
        await until(lambda: not door.admissions.pending())
        assert door.kinds() == ["pending", "gone"] and not door.admissions.admitted_lately
        assert guest.ended() is None

    run_with_joiners(tmp_path, test)


def test_repeated_request_is_listed_once(tmp_path):
    async def test(door, bob):
        first, second = Guest(bob, door), Guest(bob, door, "bobby")
        asking = [asyncio.create_task(first.ask())]
        await until(door.admissions.pending)
        asking.append(asyncio.create_task(second.ask()))
        await until(lambda: [each.name for each in door.admissions.pending()] == ["bobby"])
        await asking[0]
        assert first.ended() is None
        door.admissions.approve(bob.id)
        await asking[1]
        assert isinstance(second.ended(), Joined)
        assert "gone" not in door.kinds()

    run_with_joiners(tmp_path, test)


def test_code_is_single_use(tmp_path):
    async def test(door, bob, cid):
        code, good_for_s = door.admissions.new_code()
        assert good_for_s == 600
        first, second = Guest(bob, door, code=code), Guest(cid, door, code=code)
        await first.ask()
        await second.ask()
        assert isinstance(first.ended(), Joined) and isinstance(second.ended(), JoinRefused)
        assert door.kinds() == ["admitted", "refused"] and "with the code" in door.events[0][1]
        assert not door.admissions._waiting

    run_with_joiners(tmp_path, test, "bob cid")


def test_codes_are_bounded(tmp_path):
    async def test(door, bob):
        for _ in range(8):
            door.admissions.new_code()
        with pytest.raises(ValueError, match="already open"):
            door.admissions.new_code()

    run_with_joiners(tmp_path, test)


def test_token_admits_many_with_unique_names(tmp_path):
    async def test(door, bob, cid):
        text = door.admissions.new_token(1.0, [door.member.address])
        token = read_token(text, time.time())
        names = []
        for device in (bob, cid):
            guest = Guest(device, door, "den", token=token)
            await guest.ask()
            names.append(guest.ended().membership.name)
            door.taken.add(names[-1])
        assert names == ["den", "den-2"]

    run_with_joiners(tmp_path, test, "bob cid")


@pytest.mark.parametrize("own", [True, False])
@pytest.mark.parametrize("way", ["code", "token"])
def test_own_device_inviter_is_reported(tmp_path, way, own):
    async def test(door, bob):
        if way == "code":
            guest = Guest(bob, door, code=door.admissions.new_code(own=own)[0])
        else:
            token = read_token(door.admissions.new_token(1.0, [], own=own), time.time())
            guest = Guest(bob, door, token=token)
        await guest.ask()
        assert isinstance(guest.ended(), Joined)
        assert door.own == ([(bob.id, door.member.id)] if own else [])

    run_with_joiners(tmp_path, test)


@pytest.mark.parametrize("hours", [0, -1, float("nan"), float("inf"), 1e9])
def test_token_lifetime_is_validated(tmp_path, hours):
    async def test(door, bob):
        with pytest.raises(ValueError, match=r"."):
            door.admissions.new_token(hours, [])

    run_with_joiners(tmp_path, test)


def test_garbage_is_refused_and_leaves_nobody_waiting(tmp_path):
    async def test(door, bob):
        for raw in (b"", b"\xc1", b"garbage" * 100):
            stream = await bob.links.open_join(door.member.address)
            stream.send(raw)
            with contextlib.suppress(LinkError):
                while await stream.receive(5.0):
                    pass
            assert stream.ended
        await until(lambda: not door.admissions._waiting)
        assert set(door.kinds()) == {"refused"}

    run_with_joiners(tmp_path, test)


def test_one_host_cannot_exhaust_slots(tmp_path):
    async def test(door, *devices):
        asking = []
        for device in devices:
            asking.append(asyncio.create_task(Guest(device, door).ask()))
            await until(lambda each=device: each.id in door.admissions._waiting)
        await until(lambda: len(door.admissions._waiting) <= PER_HOST_MAX)
        assert set(door.admissions._waiting) == {each.id for each in devices[-PER_HOST_MAX:]}
        door.admissions.close()
        await asyncio.gather(*asking)

    run_with_joiners(tmp_path, test, " ".join(f"d{number}" for number in range(PER_HOST_MAX + 2)))


def test_close_disconnects_and_stops_events(tmp_path):
    async def test(door, bob):
        guest = Guest(bob, door)
        asking = asyncio.create_task(guest.ask())
        await until(door.admissions.pending)
        door.admissions.close()
        await asking
        assert guest.ended() is None and door.kinds() == ["pending"]
        await until(lambda: not door.admissions._waiting)
        late = Guest(bob, door)
        await late.ask()
        assert late.ended() is None and door.kinds() == ["pending"]

    run_with_joiners(tmp_path, test)
