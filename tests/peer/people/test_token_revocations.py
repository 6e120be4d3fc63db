"""A removal holds against the token that admitted the person, or says that it does not."""

import datetime
import time

import pytest

from meshwit.peer.control.peer_options import UpError
from meshwit.peer.trust.profile_store import Home
from tests.peer.people.studio import OPTIONS, roles_at, second_device, studio

pytestmark = pytest.mark.processes


def count_admissions(device) -> int:
    return len(list(device.peer.parts.bulletin.replica.records("admission")))


async def join(lab, den, name: str, token: str):
    device = await lab.device(name).up(invite=token, person=name.upper(), **OPTIONS)
    await lab.until(lambda: name.upper() in roles_at(den), "its owner is known")
    return device


@pytest.mark.parametrize("way", ["remove", "expel", "remove, then restart"])
def test_attack_a_removed_person_returns_with_the_token(in_lab, way):
    async def test(lab):
        den, other_admin = await studio(lab, eve="admin")
        token, unused = [(await den.peer.invite("token", 24.0, role="member")).text for _ in range(2)]
        ann, bob = [await join(lab, other_admin, name, token) for name in ("ann", "bob")]
        remover = other_admin.peer
        await lab.until(lambda: count_admissions(other_admin) == 3, "it has the records")
        said = await (remover.expel("bob") if way == "expel" else remover.parts.people.remove("BOB"))
        assert "token with which they joined is revoked" in said and "still works" not in said
        await bob.ended()
        await lab.until(lambda: all(each.peer.parts.people.tokens.list_revoked() for each in (den, ann)), "all know")
        if "restart" in way:
            for device in (ann, other_admin, den):
                await device.down()
            await den.up(**OPTIONS)
        Home(bob.home).leave()
        with pytest.raises(UpError, match="invite was revoked, because someone who joined with it was removed"):
            await bob.up(invite=token, **OPTIONS)
        await join(lab, den, "cleo", unused)
        assert "ANN" in roles_at(den) and "BOB" not in roles_at(den)

    in_lab(test)


def test_attack_a_removed_person_has_replaced_the_device_that_used_the_token(in_lab):
    async def test(lab):
        [den] = await studio(lab)
        token = (await den.peer.invite("token", 24.0, role="member")).text
        device = await join(lab, den, "bob", token)
        for name in ("desk", "laptop"):
            earlier, device = device, await second_device(lab, device, name)
            left = earlier.id
            await earlier.peer.leave()
            await earlier.ended()
            await lab.until(lambda left=left: den.peer.parts.policy.devices[left].has_left, "it has left")
        await lab.until(lambda: count_admissions(den) == 3, "it has the records")
        await den.peer.parts.people.remove("BOB")
        with pytest.raises(UpError, match="invite was revoked"):
            await lab.device("again").up(invite=token, **OPTIONS)

    in_lab(test)


def test_a_token_outlives_the_removal_of_someone_who_joined_by_code(in_lab):
    async def test(lab):
        [den] = await studio(lab)
        token = (await den.peer.invite("token", 24.0, role="member")).text
        bob = lab.device("bob")
        bob.owner.typed.put_nowait((await den.peer.invite("code", 1.0, role="member")).text)
        await bob.up(den, person="BOB", **OPTIONS)
        await lab.until(lambda: "BOB" in roles_at(den), "its owner is known")
        assert await den.peer.parts.people.remove("BOB") == "BOB is removed, with bob"
        await join(lab, den, "ann", token)

    in_lab(test)


def test_a_removal_says_that_a_token_without_a_record_stays_valid(in_lab):
    def format_day(days: int) -> set[str]:
        """Midnight may pass during the test."""
        return {datetime.date.fromtimestamp(at + days * 86_400).isoformat() for at in (began, time.time())}

    began = time.time()

    async def test(lab):
        (den,) = await studio(lab)
        den.peer.parts.admissions.on_admitted = lambda _: None  # as in a home from before there were such records
        await join(lab, den, "bob", (await den.peer.invite("token", 48.0, role="member")).text)
        said = await den.peer.parts.people.remove("BOB")
        assert "it is not revoked" in said and said[-10:] in format_day(366)

    in_lab(test)
