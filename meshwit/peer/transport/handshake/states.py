"""The handshake by which two peers prove their keys and their membership to each other. Core.

    client                                        server
    Hello     protocol, purpose, key, hash, nonce  ->
                                              <-   Challenge   protocol, key, nonce, chain, signature
    Proof     chain, signature, about              ->
                                              <-   Ready       about
    (at any step)                             <->  Refusal     code, message

It runs inside TLS 1.3. The TLS certificate holds the server's device key, and TLS does not verify it. Each signature
covers a label for its side, the server's protocol, both nonces, both keys, the SHA-256 of the server's certificate, a
hash of the mesh id that both know, and the Hello as it was sent. So a proof is valid on this one connection: it cannot
be replayed (the other nonce differs), relayed to or through a third peer (its certificate differs) or moved to another
mesh, and nobody in between can change a protocol number.

The server shows its chain only to a client that knows the mesh: an outsider sees a device key and, as a server, a
salted hash of the mesh id. The client shows its chain only to a server that has proved membership. A device that wants
to join proves its key alone, and is shown no chain.

Two members whose protocols differ complete the handshake if both can bridge; see `transport.bridges`. Any other pair
with different protocols is refused.
"""

import hashlib
import hmac
from collections.abc import Callable
from enum import Enum, auto
from typing import Final, Protocol, assert_never

import msgspec

from meshwit.model.ids import PeerId, peer_id
from meshwit.model.signed_records import Signer, Verifier
from meshwit.peer.transport.handshake.failures import HandshakeFailed, explain_other_protocol, refused_by_peer
from meshwit.peer.transport.handshake.messages import (
    NONCE_BYTES,
    About,
    Challenge,
    HandshakeAccepted,
    Hello,
    Message,
    Proof,
    Purpose,
    Refusal,
)
from meshwit.peer.transport.link_errors import CANNOT_MOVE, CHECKING, ErrorKind
from meshwit.peer.transport.peer_info import PeerInfo, about_of, proved_info

CONNECTION_ID_BYTES: Final = 8

_SERVER_LABEL: Final = b"meshwit handshake: server 1\0"
_CLIENT_LABEL: Final = b"meshwit handshake: client 1\0"
_NO_MESH: Final = b"\0" * 32


class Authority(Protocol):
    """This peer's membership. It is queried on every handshake, so it may change."""

    @property
    def signer(self) -> Signer:
        """The device key."""

    @property
    def chain(self) -> bytes:
        """This peer's encoded certificates; empty if it is not yet a member."""

    def mesh_hash(self, nonce: bytes) -> bytes:
        """The salted hash of the mesh id, 32 bytes; it reveals nothing to an outsider."""

    def admits(self, chain: bytes, key: bytes) -> str:
        """Why the chain does not prove that `key` belongs to a member; empty if it does. Never raises.

        A reason containing "expelled" becomes an error of kind `expelled`; any other, of kind `identity`.
        """


_DECODER: Final = msgspec.msgpack.Decoder(Message)
_ENCODER: Final = msgspec.msgpack.Encoder()


# --- effects -----------------------------------------------------------------------------------------------------


class SendPayload(msgspec.Struct, frozen=True):
    """Send this payload on the HANDSHAKE channel."""

    payload: bytes


class Proved(msgspec.Struct, frozen=True):
    """The handshake succeeded. `gone` and `replaces` are the fields of the client's `Proof`."""

    info: PeerInfo
    purpose: Purpose
    gone: bytes = b""
    replaces: bytes = b""


type Effect = SendPayload | Proved | HandshakeFailed


class HandshakeState(Enum):
    """Progress of one side."""

    AWAIT_HELLO = auto()
    AWAIT_CHALLENGE = auto()
    AWAIT_PROOF = auto()
    AWAIT_READY = auto()
    PROVED = auto()
    FAILED = auto()


EXPECTED: Final[dict[HandshakeState, tuple[type[Message], ...]]] = {
    HandshakeState.AWAIT_HELLO: (Hello,),
    HandshakeState.AWAIT_CHALLENGE: (Challenge, Refusal),
    HandshakeState.AWAIT_PROOF: (Proof, Refusal),
    HandshakeState.AWAIT_READY: (HandshakeAccepted, Refusal),
    HandshakeState.PROVED: (),
    HandshakeState.FAILED: (),
}
"""Messages that each state accepts; any other breaks the protocol."""


class _HandshakeSide:
    """The part common to client and server: state, decoding, refusals."""

    def __init__(
        self,
        authority: Authority,
        verify: Verifier,
        about: PeerInfo,
        certificate: bytes,
        nonce: bytes,
        can_bridge: bool,
        state: HandshakeState,
    ) -> None:
        if len(nonce) != NONCE_BYTES:
            raise ValueError(f"a nonce has {NONCE_BYTES} bytes, not {len(nonce)}")
        self.state = state
        self._authority = authority
        self._verify = verify
        self._info = about
        self._shown_name = about.name
        self._certificate = hashlib.sha256(certificate).digest()
        self._nonce = nonce
        self._can_bridge = can_bridge

    def receive(self, payload: bytes) -> list[Effect]:
        """Handles a payload of the HANDSHAKE channel."""
        try:
            message: Message = _DECODER.decode(payload)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            return self._refuse("protocol", "the handshake message is malformed")
        if not isinstance(message, EXPECTED[self.state]):
            return self._refuse("protocol", f"{type(message).__name__} came out of turn")
        match message:
            case Hello() | Challenge() | Proof() | HandshakeAccepted():
                return self._advance(message)
            case Refusal():
                self.state = HandshakeState.FAILED
                return [refused_by_peer(message, self._info.protocol)]
            case _ as never:
                assert_never(never)

    @property
    def connection_id(self) -> bytes:
        """The id of this connection at both ends: the first 8 bytes of the client's nonce, empty until it is known."""
        raise NotImplementedError

    def _advance(self, message: Hello | Challenge | Proof | HandshakeAccepted) -> list[Effect]:
        raise NotImplementedError

    def _refuse(self, kind: ErrorKind, message: str, hint: str = "") -> list[Effect]:
        """Fails, and notifies the other side unless the handshake is over; `message` must make sense to both."""
        over = self.state in (HandshakeState.FAILED, HandshakeState.PROVED)
        self.state = HandshakeState.FAILED
        refusal = Refusal(kind, message, self._info.protocol, self._shown_name)
        failed = HandshakeFailed(kind, message, hint, local=True)
        return [*([] if over else [SendPayload(_ENCODER.encode(refusal))]), failed]

    def _refuse_protocol(
        self, theirs: int, *, member: PeerInfo | None = None, claimed: PeerId | None = None
    ) -> list[Effect]:
        self.state = HandshakeState.FAILED
        ours = self._info.protocol
        for_them = explain_other_protocol(self._shown_name, ours, theirs)
        refusal = Refusal(for_them.kind, f"{for_them.message}: {for_them.hint}", ours, self._shown_name)
        failed = explain_other_protocol("", theirs, ours)
        failed = msgspec.structs.replace(failed, local=True, member=member, claimed=claimed)
        return [SendPayload(_ENCODER.encode(refusal)), failed]

    def _refuse_non_member(self, why: str) -> list[Effect]:
        kind: ErrorKind = "expelled" if "expelled" in why else "unreachable" if why == CHECKING else "identity"
        return self._refuse(kind, why)


class ClientHandshake(_HandshakeSide):
    """The side that dialled. `certificate` and `server_key` are the server's, from TLS."""

    def __init__(
        self,
        *,
        authority: Authority,
        verify: Verifier,
        about: PeerInfo,
        certificate: bytes,
        server_key: bytes,
        nonce: bytes,
        purpose: Purpose = "member",
        gone: bytes = b"",
        replaces: bytes = b"",
        can_bridge: bool = False,
    ) -> None:
        super().__init__(authority, verify, about, certificate, nonce, can_bridge, HandshakeState.AWAIT_CHALLENGE)
        self._gone = gone
        self._replaces = replaces
        self._purpose: Purpose = purpose
        self._server_key = server_key
        self._challenge: Challenge | None = None
        hello = Hello(
            key=authority.signer.public_key,
            nonce=nonce,
            purpose=purpose,
            mesh=authority.mesh_hash(nonce) if purpose == "member" else b"",
            protocol=about.protocol,
            instance=about.instance,
            can_bridge=can_bridge,
        )
        self._hello = _ENCODER.encode(hello)

    def start(self) -> list[Effect]:
        """Begins with the `Hello`."""
        return [SendPayload(self._hello)]

    def _advance(self, message: Hello | Challenge | Proof | HandshakeAccepted) -> list[Effect]:
        if isinstance(message, Challenge):
            return self._prove(message)
        assert isinstance(message, HandshakeAccepted) and self._challenge is not None
        self.state = HandshakeState.PROVED
        challenge = self._challenge
        chain = challenge.chain if self._purpose == "member" else b""
        info = proved_info(challenge.key, message.about, challenge.instance, challenge.protocol, chain)
        return [Proved(info, self._purpose, replaces=self._replaces)]

    def _prove(self, challenge: Challenge) -> list[Effect]:
        signer = self._authority.signer
        if challenge.key != self._server_key:
            return self._refuse("identity", "the device key is not the one of the TLS certificate")
        if challenge.key == signer.public_key:
            return self._refuse("identity", "the address leads to this device itself")
        mesh = self._authority.mesh_hash(self._nonce + challenge.nonce) if self._purpose == "member" else _NO_MESH
        signed = signed_bytes(
            protocol=challenge.protocol,
            client_nonce=self._nonce,
            server_nonce=challenge.nonce,
            client_key=signer.public_key,
            server_key=challenge.key,
            certificate_hash=self._certificate,
            mesh=mesh,
            hello=self._hello,
        )
        if not self._verify(challenge.key, _SERVER_LABEL + signed, challenge.signature):
            return self._refuse("identity", "the server's signature is wrong")
        if self._purpose == "member":
            why = self._authority.admits(challenge.chain, challenge.key)
            if why:
                return self._refuse_non_member(why)
        if challenge.protocol != self._info.protocol and not (self._can_bridge and challenge.can_bridge):
            server = proved_info(challenge.key, About(), challenge.instance, challenge.protocol, challenge.chain)
            return self._refuse_protocol(challenge.protocol, member=server if self._purpose == "member" else None)
        self.state = HandshakeState.AWAIT_READY
        self._challenge = challenge
        chain = self._authority.chain if self._purpose == "member" else b""
        about = about_of(self._info, self._purpose)
        proof = Proof(signer.sign(_CLIENT_LABEL + signed), chain, about, self._gone, self._replaces)
        return [SendPayload(_ENCODER.encode(proof))]

    @property
    def connection_id(self) -> bytes:
        return self._nonce[:CONNECTION_ID_BYTES]

    @property
    def server_instance(self) -> bytes:
        """The `PeerInfo.instance` of the server; empty until it has proved itself."""
        return self._challenge.instance if self._challenge is not None else b""


class ServerHandshake(_HandshakeSide):
    """The side that was dialled.

    Args:
        certificate: its own, as TLS shows it.
        nearby: the client is on the local network. Others learn this peer's name only as members.
        joins: lets devices join through it.
        refuses: returns the reason to refuse a member, by its id and `PeerInfo.instance`; empty if there is none.
        can_move: returns whether the link to a member can now leave the connection with that id.
        can_bridge: accepts a member with another protocol.
    """

    def __init__(
        self,
        *,
        authority: Authority,
        verify: Verifier,
        about: PeerInfo,
        certificate: bytes,
        nonce: bytes,
        joins: bool = False,
        nearby: bool = True,
        refuses: Callable[[PeerId, bytes], str] = lambda _peer, _instance: "",
        can_move: Callable[[PeerId, bytes], bool] = lambda _peer, _connection: False,
        can_bridge: bool = False,
    ) -> None:
        super().__init__(authority, verify, about, certificate, nonce, can_bridge, HandshakeState.AWAIT_HELLO)
        self._refuses = refuses
        self._can_move = can_move
        self._joins = joins
        self._shown_name = about.name if nearby else ""
        self._hello: Hello | None = None
        self._signed = b""
        self._raw = b""

    @property
    def connection_id(self) -> bytes:
        return self._hello.nonce[:CONNECTION_ID_BYTES] if self._hello is not None else b""

    def receive(self, payload: bytes) -> list[Effect]:
        """Handles a payload of the HANDSHAKE channel."""
        if self.state is HandshakeState.AWAIT_HELLO:
            self._raw = bytes(payload)
        return super().receive(payload)

    def _advance(self, message: Hello | Challenge | Proof | HandshakeAccepted) -> list[Effect]:
        if isinstance(message, Hello):
            return self._challenge(message)
        assert isinstance(message, Proof) and self._hello is not None
        return self._admit(self._hello, message)

    def _challenge(self, hello: Hello) -> list[Effect]:
        signer = self._authority.signer
        member = hello.purpose == "member"
        if member and not hmac.compare_digest(hello.mesh, self._authority.mesh_hash(hello.nonce)):
            return self._refuse("wrong_mesh", "this peer belongs to another mesh")
        if hello.protocol != self._info.protocol and not (member and self._can_bridge and hello.can_bridge):
            return self._refuse_protocol(hello.protocol, claimed=peer_id(hello.key) if member else None)
        if not member and not self._joins:
            return self._refuse("protocol", "no devices may join here now")
        if hello.key == signer.public_key:
            return self._refuse("identity", "the address leads to this device itself")
        mesh = self._authority.mesh_hash(hello.nonce + self._nonce) if member else _NO_MESH
        self._signed = signed_bytes(
            protocol=self._info.protocol,
            client_nonce=hello.nonce,
            server_nonce=self._nonce,
            client_key=hello.key,
            server_key=signer.public_key,
            certificate_hash=self._certificate,
            mesh=mesh,
            hello=self._raw,
        )
        self._hello = hello
        self.state = HandshakeState.AWAIT_PROOF
        challenge = Challenge(
            key=signer.public_key,
            nonce=self._nonce,
            signature=signer.sign(_SERVER_LABEL + self._signed),
            protocol=self._info.protocol,
            chain=self._authority.chain if member else b"",
            instance=self._info.instance,
            can_bridge=self._can_bridge,
        )
        return [SendPayload(_ENCODER.encode(challenge))]

    def _admit(self, hello: Hello, proof: Proof) -> list[Effect]:
        if not self._verify(hello.key, _CLIENT_LABEL + self._signed, proof.signature):
            return self._refuse("identity", "the client's signature is wrong")
        member = hello.purpose == "member"
        if member:
            why = self._authority.admits(proof.chain, hello.key) or self._refuses(peer_id(hello.key), hello.instance)
            if why:
                return self._refuse_non_member(why)
            if proof.replaces and not self._can_move(peer_id(hello.key), proof.replaces):
                return self._refuse("unreachable", CANNOT_MOVE)
        self.state = HandshakeState.PROVED
        chain = proof.chain if member else b""
        info = proved_info(hello.key, proof.about, hello.instance, hello.protocol, chain)
        about = about_of(self._info, hello.purpose) if member else About(self._shown_name)
        return [
            SendPayload(_ENCODER.encode(HandshakeAccepted(about))),
            Proved(info, hello.purpose, proof.gone, proof.replaces),
        ]


def signed_bytes(
    protocol: int,
    client_nonce: bytes,
    server_nonce: bytes,
    client_key: bytes,
    server_key: bytes,
    certificate_hash: bytes,
    mesh: bytes,
    hello: bytes,
) -> bytes:
    """The bytes that both signatures cover, after their labels. Fixed-length fields make the encoding unambiguous."""
    return b"".join(
        (
            protocol.to_bytes(2, "big"),
            client_nonce,
            server_nonce,
            client_key,
            server_key,
            certificate_hash,
            hashlib.sha256(mesh).digest(),
            hashlib.sha256(hello).digest(),
        )
    )
