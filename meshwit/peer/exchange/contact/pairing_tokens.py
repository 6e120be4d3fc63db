"""The token by which two meshes become partners. Core."""

from typing import Final

import msgspec

from meshwit.model.ids import PeerId, is_id
from meshwit.peer.exchange.contact.settings import KeySeed, Partner
from meshwit.peer.trust.certificates import CLOCK_TOLERANCE_S
from meshwit.peer.trust.join_tokens import decode_letters, encode_letters

PREFIX: Final = "meshwitpair1"
LIFETIME_S: Final = 3 * 86_400


class PairingToken(msgspec.Struct, frozen=True, array_like=True):
    """Names the issuer, and the boards on which to call it. `seed` is the token's private key."""

    party: str
    device: PeerId
    partner: Partner
    seed: KeySeed
    expires_at: int

    def __str__(self) -> str:
        return PREFIX + encode_letters(self)


_DECODER: Final = msgspec.msgpack.Decoder(PairingToken)


def read_pairing_token(text: str, now: float) -> PairingToken:
    """Parse a token, ignoring white space. Raises ValueError."""
    word = "".join(text.split()).lower()
    if not word.startswith(PREFIX):
        raise ValueError(f"this is not a pairing token: it must begin with {PREFIX}")
    token = decode_letters(word.removeprefix(PREFIX), _DECODER)
    if not (is_id(token.party) and is_id(token.device) and token.partner.boards):
        raise ValueError("the token is damaged: ask for another one")
    if now > token.expires_at + CLOCK_TOLERANCE_S:
        raise ValueError("the token has expired: ask for another one")
    return token
