"""Persons: whose a device is, after vouchers, expulsions, losses and lies, in meshes of virtual devices."""

import msgspec
from small_mesh import NOW, device, seeded_entropy

from meshwit.model.ids import MeshId, PeerId, mesh_id, short_id
from meshwit.model.signed_records import RECORD_BYTES_MAX
from meshwit.peer.trust.certificates import DEPTH_MAX, NAME_LENGTH_MAX
from meshwit.peer.trust.keys import verify
from meshwit.peer.trust.ownership_claims import (
    KNOWN_MAX,
    LEFT_MAX,
    LISTED_MIN,
    NOBODY,
    OFFERS_MAX,
    PersonClaim,
    PersonOffer,
    Voucher,
    decode_claim,
    encode_claim,
    vouch,
)
from meshwit.peer.trust.ownership_table import CLAIMS_MAX, PersonBook, PersonMemory

HOME = mesh_id(b"home")


def id_of(name: str) -> PeerId:
    return device(name).id


class Mesh:
    """Devices of one mesh, each with its own judgement; those that are away hear nothing."""

    def __init__(self, *names: str, mesh: MeshId = HOME) -> None:
        self.now = NOW
        self.expelled: dict[PeerId, int] = {}
        self.away: set[str] = set()
        self.books = {name: self.book(name, PersonMemory(mesh)) for name in names}

    def book(self, name: str, memory: PersonMemory) -> PersonBook:
        return PersonBook(device(name), memory, self.expelled, verify)

    def new(self, name: str, person: str) -> None:
        """The first device of a person."""
        self.books[name].found(person, seeded_entropy(f"{name} {person}"), self.now)
        self.talk()

    def takes(self, by: str, name: str) -> None:
        """A device holds another one for its person's, and that one agrees."""
        self.books[by].offer(id_of(name), self.now)
        self.talk()
        assert id_of(by) in self.books[name].offers()
        self.books[name].offer(id_of(by), self.now)
        self.talk()

    def talk(self) -> None:
        """All that are here hear all claims and expulsions, until nothing is new."""
        self.now += 10
        for _ in range(3):
            here = [name for name in self.books if name not in self.away]
            for name in here:
                self.books[name].expel(dict(self.expelled), self.now)
            for name in here:
                self.books[name].agree(self.now)
            for name in here:
                for other in here:
                    raw = encode_claim(self.books[other].own)
                    assert self.books[name].learn(id_of(other), decode_claim(raw), self.now) == ""

    def expel(self, name: str) -> None:
        self.now += 10
        self.expelled[id_of(name)] = int(self.now)
        self.away.add(name)
        self.talk()

    def own(self, name: str) -> set[str]:
        """The devices that one holds for its person's, itself included."""
        return {each for each in self.books if self.books[name].is_own(id_of(each))}

    def whose(self, name: str) -> dict[str, str]:
        """The persons that it shows, by device."""
        shown = self.books[name].names()
        return {each: shown[id_of(each)] for each in self.books if id_of(each) in shown}


def family(*more: str) -> Mesh:
    """den, lap and attic are ada's, in a chain; bob has one; guest is nobody's."""
    mesh = Mesh("den", "lap", "attic", "bob", "guest", *more)
    mesh.new("den", "ada")
    mesh.new("bob", "bob")
    mesh.takes("den", "lap")
    mesh.takes("lap", "attic")
    return mesh


def test_all_members_see_device_owners():
    mesh = family()
    for name in mesh.books:
        assert mesh.whose(name) == {"den": "ada", "lap": "ada", "attic": "ada", "bob": "bob"}
    for name in ("den", "lap", "attic"):
        assert mesh.own(name) == {"den", "lap", "attic"}
        assert all(mesh.books[name].recognizes_owner(id_of(other)) for other in mesh.own(name))
    assert mesh.own("bob") == {"bob"}
    assert mesh.own("guest") == {"guest"}


def test_unowned_devices_share_no_owner():
    mesh = Mesh("den", "lap")
    mesh.talk()
    assert mesh.own("den") == {"den"}


def test_innocent_devices_stay_after_the_first_one_is_expelled():
    mesh = family("new")
    mesh.expel("den")
    assert mesh.own("lap") == {"lap", "attic"}
    assert mesh.own("attic") == {"lap", "attic"}
    assert mesh.whose("bob") == {"lap": "ada", "attic": "ada", "bob": "bob"}
    mesh.takes("attic", "new")
    assert mesh.own("lap") == mesh.own("new") == {"lap", "attic", "new"}
    mesh.expel("attic")
    assert mesh.own("lap") == mesh.own("new") == {"lap", "new"}, "it also knows them by itself"


def test_absent_device_keeps_owner_after_expulsion():
    mesh = family()
    mesh.away.add("attic")
    mesh.expel("den")
    mesh.away.discard("attic")
    mesh.talk()
    assert mesh.own("attic") == mesh.own("lap") == {"lap", "attic"}


def test_ownership_persists_per_mesh():
    mesh = family()
    mesh.expel("den")
    memory = mesh.books["lap"].memory
    mesh.books["lap"] = mesh.book("lap", memory)
    assert mesh.own("lap") == {"lap", "attic"}, "before it has heard anybody"
    mesh.talk()
    assert mesh.own("attic") == {"lap", "attic"}
    elsewhere = PersonMemory(mesh_id(b"lab"), memory.own, memory.since, memory.claims)
    assert mesh.book("lap", elsewhere).own == NOBODY


def test_ownership_survives_downgrade():
    mesh = family()
    lap = mesh.books["lap"]
    assert lap.recognizes_owner(id_of("den"))
    lap.learn(id_of("den"), None, mesh.now)
    assert lap.is_own(id_of("den")) and not lap.recognizes_owner(id_of("den"))
    mesh.talk()
    assert lap.recognizes_owner(id_of("den"))


def test_any_owner_device_accepts_reinstalled_device():
    mesh = family("den again")
    mesh.expel("den")
    assert mesh.own("den again") == {"den again"}
    mesh.takes("attic", "den again")
    assert mesh.own("lap") == {"lap", "attic", "den again"}


def test_disowned_device_has_no_owner():
    mesh = family()
    mesh.books["lap"].release(mesh.now)
    mesh.talk()
    assert mesh.own("den") == mesh.own("attic") == {"den", "attic"}
    assert "lap" not in mesh.whose("bob")


def test_the_side_that_knows_fewer_devices_follows_the_other():
    mesh = family()
    for first, second in (("bob", "den"), ("lap", "guest")):
        mesh.books[first].offer(id_of(second), mesh.now)
        mesh.talk()
        assert "bob" not in mesh.own("den") or first == "lap", "one side alone decides nothing"
        mesh.books[second].offer(id_of(first), mesh.now)
        mesh.talk()
    assert mesh.own("den") == mesh.own("guest") == mesh.own("bob") == {"den", "lap", "attic", "bob", "guest"}
    mesh.books["bob"].release(mesh.now)
    mesh.talk()
    assert not mesh.books["bob"].offers(), "what was agreed once is not asked again"


def test_the_longest_claim_fits_a_record():
    ids = [id_of(str(number)) for number in range(KNOWN_MAX)]
    full = PersonOffer(b"s" * 64, 2**40)
    claim = PersonClaim(
        b"k" * 32,
        "ä" * NAME_LENGTH_MAX,
        (Voucher(b"k" * 32, full.signature, full.at),) * DEPTH_MAX,
        tuple(ids),
        dict.fromkeys(ids[:OFFERS_MAX], full),
        dict.fromkeys(ids[:LEFT_MAX], full.at),
    )
    assert len(encode_claim(claim)) <= RECORD_BYTES_MAX and decode_claim(encode_claim(claim)) == claim


def test_equal_person_names_are_disambiguated():
    mesh = Mesh("den", "lap", "bob")
    mesh.new("den", "ada")
    mesh.new("lap", "Ada")
    key = mesh.books["lap"].own.person
    assert mesh.whose("den") == {"den": "ada", "lap": f"Ada ({short_id(mesh_id(key))})"}
    assert len(set(mesh.whose("bob").values())) == 2
    assert mesh.own("den") == {"den"}


def test_remote_disown_is_reversible():
    mesh = family()
    mesh.away.add("attic")
    mesh.books["den"].give_up(id_of("lap"), mesh.now)
    mesh.talk()
    assert mesh.own("den") == {"den", "attic"} and mesh.own("lap") == {"lap"}
    assert mesh.books["lap"].own == NOBODY, "it has heard of it"
    mesh.away.discard("attic")
    mesh.talk()
    assert mesh.own("attic") == {"den", "attic"}, "lap vouched for it before"
    mesh.takes("attic", "lap")
    assert mesh.own("den") == mesh.own("lap") == {"den", "lap", "attic"}


# --- attacks -----------------------------------------------------------------------------------------------------


def test_attack_a_member_claims_the_device_of_another():
    """Eve holds den for hers: it stays ada's, and eve's functions do not run there."""
    mesh = family()
    mesh.new("guest", "eve")
    mesh.books["guest"].offer(id_of("den"), mesh.now)
    mesh.talk()
    assert mesh.whose("bob")["den"] == "ada"
    assert not mesh.books["den"].is_own(id_of("guest"))
    assert not mesh.books["guest"].is_own(id_of("den"))
    forged = mesh.books["guest"].own
    stolen = PersonClaim(forged.person, "eve", (*forged.vouchers, Voucher(device("den").public_key, b"\0" * 64)))
    assert "signature" in mesh.books["bob"].learn(id_of("den"), stolen, mesh.now)


def test_attack_impersonating_awaited_owner():
    """The new one has named den, which is away. Eve lists den as a device of hers, without its voucher."""
    mesh = family("new", "eve")
    mesh.away.add("den")
    mesh.new("eve", "ada")
    mesh.books["new"] = mesh.book("new", PersonMemory(HOME))
    mesh.books["new"].offer(id_of("den"), mesh.now)
    mesh.books["eve"].offer(id_of("new"), mesh.now)
    false = msgspec.structs.replace(mesh.books["eve"].own, known=(id_of("den"),))
    assert mesh.books["new"].learn(id_of("eve"), false, mesh.now) == ""
    mesh.books["new"].agree(mesh.now)
    assert mesh.books["new"].own.person == b""
    mesh.books["lap"].offer(id_of("new"), mesh.now)
    mesh.talk()
    assert mesh.own("new") == {"new", "lap", "attic"}, "den has vouched for lap"


def test_attack_unsolicited_ownership():
    """A claim without a voucher, with a forged one, or with one by the device itself."""
    mesh = family()
    ada = mesh.books["den"].own
    guest = device("guest")
    own_word = vouch(guest, HOME, PersonClaim(ada.person, "ada", (Voucher(guest.public_key, b""),)), guest.id, mesh.now)
    for vouchers in (
        (),
        (Voucher(guest.public_key, b"\0" * 64),),
        (Voucher(guest.public_key, own_word.signature, own_word.at),),
        (*ada.vouchers, Voucher(guest.public_key, own_word.signature, own_word.at)),
        (*ada.vouchers, Voucher(guest.public_key, ada.vouchers[-1].signature)),
    ):
        claim = PersonClaim(ada.person, "ada", vouchers, (id_of("den"),))
        assert mesh.books["den"].learn(guest.id, claim, mesh.now)
    assert mesh.own("den") == {"den", "lap", "attic"}


def test_attack_the_record_of_another_device_is_replayed():
    mesh = family()
    for name in ("den", "lap", "attic"):
        assert "another device" in mesh.books["lap"].learn(id_of("guest"), mesh.books[name].own, mesh.now)
    assert "guest" not in mesh.own("lap")


def test_attack_a_voucher_for_one_device_is_used_by_another():
    mesh = family()
    mesh.books["den"].offer(id_of("bob"), mesh.now)
    claim = mesh.books["den"].own
    assert "signature" in mesh.books["guest"].accept(claim, claim.offers[id_of("bob")], mesh.now)
    assert mesh.own("guest") == {"guest"}


def test_attack_the_name_of_a_person_is_changed():
    mesh = family()
    lap = mesh.books["lap"].own
    renamed = PersonClaim(lap.person, "root", lap.vouchers)
    assert "signature" in mesh.books["bob"].learn(id_of("lap"), renamed, mesh.now)
    painted = PersonClaim(lap.person, "\x1b[31m", lap.vouchers)
    assert "name" in mesh.books["bob"].learn(id_of("lap"), painted, mesh.now)


def test_attack_a_former_device_publishes_its_old_vouchers():
    """Ada has sold lap, which is still a member. Everybody has its old record, and the buyer has its key."""
    mesh = family()
    old = mesh.books["lap"].own
    mesh.away.add("attic")
    mesh.books["lap"].release(mesh.now)
    mesh.talk()
    mesh.away.discard("attic")
    thief = mesh.book("lap", PersonMemory(HOME, old))
    mesh.books["lap"] = thief
    mesh.books["den"].learn(id_of("lap"), old, mesh.now)
    assert not mesh.books["den"].is_own(id_of("lap"))
    thief.offer(id_of("guest"), mesh.now)
    mesh.books["guest"].accept(thief.own, thief.own.offers[id_of("guest")], mesh.now)
    mesh.talk()
    for name in ("den", "attic"):
        assert mesh.own(name) == {"den", "attic"}, name


def test_attack_an_expelled_device_vouches_for_another():
    """Its thief has its key, and another device that is a member by itself."""
    mesh = family()
    thief = mesh.books["den"]
    mesh.expel("den")
    thief.offer(id_of("guest"), mesh.now)
    claim = thief.own
    assert mesh.books["guest"].accept(claim, claim.offers[id_of("guest")], mesh.now) == ""
    mesh.talk()
    assert mesh.own("lap") == mesh.own("attic") == {"lap", "attic"}
    assert "guest" not in mesh.whose("bob")


def test_attack_expelled_vouches_through_unknown_device():
    mesh = family("puppet")
    thief = mesh.books["den"]
    mesh.expel("den")
    for by, name in (("den", "puppet"), ("puppet", "guest")):
        book = thief if by == "den" else mesh.books[by]
        book.offer(id_of(name), mesh.now)
        claim = book.own
        assert mesh.books[name].accept(claim, claim.offers[id_of(name)], mesh.now) == ""
    mesh.talk()
    assert mesh.own("lap") == {"lap", "attic"}


def test_attack_expelled_puppet_impersonates_owner():
    """The owner of the new device has named lap, which has not answered yet."""
    mesh = family("puppet", "new")
    thief = mesh.books["den"]
    mesh.expel("den")
    thief.offer(id_of("puppet"), mesh.now)
    mesh.books["puppet"].accept(thief.own, thief.own.offers[id_of("puppet")], mesh.now)
    mesh.books["new"].offer(id_of("lap"), mesh.now)
    mesh.books["puppet"].offer(id_of("new"), mesh.now)
    mesh.talk()
    assert mesh.own("new") == {"new"}


def test_attack_expelled_contacts_uninformed_device():
    """Attic is away while den is expelled, and meets den's thief first. It learns better with the expulsion."""
    mesh = family()
    mesh.away.add("attic")
    thief = mesh.books["den"]
    mesh.expel("den")
    thief.offer(id_of("guest"), mesh.now)
    claim = thief.own
    mesh.books["guest"].accept(claim, claim.offers[id_of("guest")], mesh.now)
    mesh.now += 10
    mesh.books["attic"].learn(id_of("guest"), mesh.books["guest"].own, mesh.now)
    assert mesh.books["attic"].is_own(id_of("guest")), "nobody has told it"
    mesh.away.discard("attic")
    mesh.talk()
    assert mesh.own("attic") == mesh.own("lap") == {"lap", "attic"}


def test_attack_a_key_of_a_device_is_taken_to_another_mesh():
    """Den is expelled at home. In the lab, where ada has a device too, its claim is worth nothing."""
    mesh = family()
    claim = mesh.books["den"].own
    lab = Mesh("lap", "den", mesh=mesh_id(b"lab"))
    lab.new("lap", "ada")
    assert "signature" in lab.books["lap"].learn(id_of("den"), claim, lab.now)
    assert lab.own("lap") == {"lap"}


def test_attack_malformed_and_endless_claims():
    mesh = family()
    assert decode_claim(b"\xc1") is None and decode_claim(b"\x93\x01\x02\x03") is None
    ada = mesh.books["den"].own
    long = PersonClaim(ada.person, "ada", ada.vouchers * 40)
    assert "vouchers" in mesh.books["lap"].learn(id_of("den"), long, mesh.now)
    late = PersonClaim(ada.person, "ada", (Voucher(ada.vouchers[0].key, ada.vouchers[0].signature, 2**64 - 1),))
    assert "date" in mesh.books["lap"].learn(id_of("den"), late, mesh.now)
    gone = decode_claim(encode_claim(PersonClaim(left={id_of("lap"): 2**64 - 1})))
    assert gone is not None and not gone.left
    flood = PersonClaim(known=(PeerId("x"),) * 9000, offers={str(number): PersonOffer() for number in range(9000)})
    read = decode_claim(encode_claim(flood))
    assert read is not None and not read.known and not read.offers
    for number in range(CLAIMS_MAX + 50):
        mesh.books["lap"].learn(mesh_id(str(number).encode()), PersonClaim(), mesh.now)  # type: ignore[arg-type]
    assert len(mesh.books["lap"].memory.claims) <= CLAIMS_MAX
    assert mesh.own("lap") == {"den", "lap", "attic"}


def test_a_long_claim_is_renewed_only_for_devices_that_need_it():
    mesh = Mesh(*(names := [f"d{number}" for number in range(LISTED_MIN + 2)]))
    mesh.new("d0", "lab")
    for name in names[1:-1]:
        mesh.takes("d0", name)
    member, new = mesh.books["d1"], mesh.books[names[-1]]
    published = member.renew(NOBODY)
    mesh.takes("d0", names[-1])
    member.learn(new.me, new.renew(NOBODY), mesh.now)
    new.learn(member.me, published, mesh.now)
    assert member.renew(published) == published and new.recognizes_owner(member.me)
    member.give_up(new.me, mesh.now)
    new.learn(member.me, member.renew(published), mesh.now)
    assert not new.recognizes_owner(member.me)
