"""A member that holds needed data is dialled once; few such links exist at a time, and unknown peers are ignored."""

from meshwit.model.ids import peer_id
from meshwit.peer.mesh import member_dialer
from meshwit.peer.mesh.member_dialer import MemberDialer
from tests.peer.transport.wire_mesh import peers, run


def test_a_known_member_is_linked_and_stays(tmp_path):
    async def main():
        async with peers(tmp_path, "ada", "bob") as (ada, bob):
            seeks = MemberDialer(ada.links, lambda peer: [bob.address] if peer == bob.id else [])
            await seeks.reach(bob.id)
            assert set(ada.links.links) == {bob.id}
            await seeks.reach(bob.id)
            await ada.until(lambda: ada.ups() == 1)

    run(main)


def test_unknown_or_silent_member_is_not_an_error(tmp_path):
    async def main():
        async with peers(tmp_path, "ada", "bob") as (ada, bob):
            stranger = peer_id(b"stranger")
            seeks = MemberDialer(ada.links, lambda peer: [bob.address] if peer == stranger else [])
            await seeks.reach(peer_id(b"unknown"))
            await seeks.reach(stranger)  # another one listens there
            assert stranger not in ada.links.links

    run(main)


def test_dialled_links_are_bounded(tmp_path, monkeypatch):
    monkeypatch.setattr(member_dialer, "DIALLED_MAX", 1)

    async def main():
        async with peers(tmp_path, "ada", "bob", "eve") as (ada, bob, eve):
            where = {bob.id: [bob.address], eve.id: [eve.address]}
            seeks = MemberDialer(ada.links, where.__getitem__)
            await seeks.reach(bob.id)
            await seeks.reach(eve.id)
            assert set(ada.links.links) == {bob.id}
            ada.links.links[bob.id].close("done")
            await ada.until(lambda: not ada.links.links)
            await seeks.reach(eve.id)
            assert set(ada.links.links) == {eve.id}

    run(main)
