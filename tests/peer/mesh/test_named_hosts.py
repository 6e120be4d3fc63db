"""Hosts named with `--peer`: they are always dialled, and keep only a device that is alone from starting."""

import asyncio
import contextlib
import socket
import time

import pytest

from meshwit.model.ids import peer_id
from meshwit.peer.control.peer_options import UpError, UpOptions
from meshwit.peer.mesh.address_book import AddressBook, AddressBookFile
from meshwit.peer.mesh.lan.discovery import Discovery
from meshwit.peer.mesh.lan.sightings import Sighting
from meshwit.peer.mesh.member_finder import TRIES_MAX, MemberFinder
from meshwit.peer.mesh.membership.mesh_search import MeshSearch
from meshwit.peer.mesh.membership.named_hosts import check_named_hosts
from tests.patience import advance_clock
from tests.peer.mesh.small_peers import LinkedProfile, Owner, isolate_peers, run_in_mesh, until


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    isolate_peers(monkeypatch, tmp_path)


@contextlib.asynccontextmanager
async def finder_among_silent_members(device: LinkedProfile, book: AddressBook, hosts):
    """Runs a finder whose places are all taken by sighted members that accept a connection and then say nothing."""
    tasks: list[asyncio.Task] = []
    nearby = Discovery(lambda sighting: finder.sighted(sighting))
    finder = MemberFinder(
        "mesh",
        device.links,
        book,
        nearby,
        spawn=lambda work: tasks.append(asyncio.create_task(work)),
        addresses_of=lambda peer: book.candidates(peer, time.time()),
        notify=lambda _kind, _text: None,
        book_changed=lambda: None,
        other_mesh_seen=lambda _: None,
        wall=time.time,
    )
    with contextlib.ExitStack() as silent:
        try:
            await finder.start(device.port, hosts)
            for number in range(TRIES_MAX):
                address = silent.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()
                nearby._on_sighting(Sighting("mesh", (address,), address[1], str(number)), "")
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await finder.close()


@pytest.mark.parametrize("known", ["named", "in the book"])
def test_silent_sightings_do_not_keep_a_member_from_being_dialled(tmp_path, known):
    async def test(ada, bob):
        book = AddressBook()
        if known == "in the book":
            book.add_reached(ada.id, ada.address, 1.0)
        async with finder_among_silent_members(bob, book, [ada.address] * (known == "named")):

            def is_linked() -> bool:
                if known == "in the book":  # its turn comes in a later round
                    advance_clock(0.1)
                return ada.id in bob.links.links

            await until(is_linked)

    run_in_mesh(tmp_path, "ada bob", test)


@pytest.mark.parametrize("is_second", [False, True])
@pytest.mark.parametrize("case", ["alone", "with own peer", "open", "has met another", "was admitted"])
def test_host_of_another_mesh_stops_only_a_device_that_is_alone(tmp_path, case, is_second):
    async def test(founder):
        stranger = await LinkedProfile(tmp_path, "stranger", founds=True).start()
        ada = LinkedProfile(tmp_path, "bob", founder) if case == "was admitted" else founder
        book_file = AddressBookFile(ada.profile.address_book_file)
        if case == "has met another":
            book_file.book.add_reached(peer_id(b"den"), stranger.address, 1.0)
        if case == "with own peer":
            with ada.home.profile("own") as own:
                book_file.book.add_reached(ada.home.adopt(own, time.time()).id, ada.address, 1.0)
        await book_file.close()
        options = UpOptions(peers=(stranger.address,), open=case == "open")
        is_alone = case in ("alone", "with own peer")
        starting = LinkedProfile(tmp_path, ada.name) if is_second else ada
        with pytest.raises(UpError, match="belongs to another") if is_alone else contextlib.nullcontext():
            if is_second:
                place = await MeshSearch(ada.home, starting.profile, options, Owner(), starting.links, "two").enter()
                assert place.membership.mesh == ada.keeper.mesh
            else:
                await check_named_hosts(ada.home, ada.links, ada.keeper, options)
        assert is_alone or not stranger.links.stats().bytes_in, "a host that is off would delay the start"
        for each in {stranger, ada, starting} - {founder}:
            await each.close()

    run_in_mesh(tmp_path, "ada", test)
