"""Tokens: complete, for one mesh, with an expiry; a faulty one is refused with a message for people."""

import base64
import hashlib

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from small_mesh import NOW, device, founded, seeded_entropy

from meshwit.peer.trust.certificates import CertificateKind, chain_error
from meshwit.peer.trust.join_tokens import ADDRESSES_MAX, MORE_ADDRESSES_MAX, PREFIX, make_token, read_token

HOME = founded()
PLACES = [("192.168.1.2", 4100), ("fe80::1%eth0", 4100)]
TOKEN = make_token(HOME, device("ada"), NOW, 24, PLACES, seeded_entropy("token"))


def test_token_has_addresses_and_mesh():
    token = read_token(TOKEN, NOW)
    assert token.mesh == HOME.mesh and token.mesh_name == "home" and list(token.addresses) == PLACES
    assert token.expires_at == NOW + 24 * 3600


def test_token_key_is_not_a_member():
    token = read_token(TOKEN, NOW)
    assert chain_error(token.chain, HOME.mesh, token.key.public_key, NOW, {}, kind=CertificateKind.INVITE) == ""
    assert chain_error(token.chain, HOME.mesh, token.key.public_key, NOW, {}) == "an invite is not a membership"


def test_each_token_has_a_key_of_its_own():
    other = make_token(HOME, device("ada"), NOW, 24, PLACES, seeded_entropy("another"))
    assert read_token(other, NOW).seed != read_token(TOKEN, NOW).seed


def test_token_survives_wrapping_and_upper_case():
    broken = "\r\n".join(TOKEN[at : at + 60] for at in range(0, len(TOKEN), 60))
    assert read_token(f"  {broken.upper()} \n", NOW) == read_token(TOKEN, NOW)


def test_a_token_is_one_word_for_a_shell():
    assert TOKEN.startswith(PREFIX) and TOKEN.isalnum() and TOKEN.islower() and len(TOKEN) < 700


def test_addresses_are_bounded():
    many = make_token(HOME, device("ada"), NOW, 1, PLACES * 50, seeded_entropy(1))
    assert len(read_token(many, NOW).addresses) == ADDRESSES_MAX + MORE_ADDRESSES_MAX


def test_attack_an_expired_token():
    with pytest.raises(ValueError, match="expired 2 days ago: ask for another"):
        read_token(TOKEN, NOW + 3 * 86_400)


@pytest.mark.parametrize("hours", [0, -1, 24 * 400])
def test_token_lifetime_is_validated(hours):
    with pytest.raises(ValueError, match="good for up to"):
        make_token(HOME, device("ada"), NOW, hours, PLACES, seeded_entropy(1))


@settings(deadline=None)
@given(st.integers(len(PREFIX), len(TOKEN) - 1), st.sampled_from("abcdefghijklmnopqrstuvwxyz234567"))
def test_attack_a_token_with_one_letter_changed(at, letter):
    changed = TOKEN[:at] + letter + TOKEN[at + 1 :]
    if changed != TOKEN and at < len(TOKEN) - 1:  # the last letter has unused bits
        with pytest.raises(ValueError, match="damaged"):
            read_token(changed, NOW)


@pytest.mark.parametrize(
    "text", ["", "meshwit1", TOKEN[:-20], TOKEN[:40], "meshwit1" + "a" * 30_000, "41-otter-violin", "meshwit1ö"]
)
def test_invalid_token_is_explained(text):
    with pytest.raises(ValueError, match="invite"):
        read_token(text, NOW)


@settings(deadline=None)
@given(st.text(max_size=80))
def test_parsing_raises_only_value_error(text):
    for token_text in (text, PREFIX + text):
        with pytest.raises(ValueError, match="invite"):
            read_token(token_text, NOW)


def test_attack_token_with_stolen_chain():
    """The checksum is not meant as protection: the chain decides."""
    raw = base64.b32decode(TOKEN[len(PREFIX) :].upper() + "=" * (-len(TOKEN[len(PREFIX) :]) % 8))
    content = msgspec.msgpack.decode(raw[:-4])
    content[2] = bytes(32)
    forged = msgspec.msgpack.encode(content)
    check = hashlib.sha256(b"meshwit invite 1\0" + forged).digest()[:4]
    with pytest.raises(ValueError, match="for another device"):
        read_token(PREFIX + base64.b32encode(forged + check).decode().rstrip("="), NOW)
