"""Makes this peer's side of every handshake. Shell."""

from collections.abc import Callable

import msgspec

from meshwit.model.ids import PeerId, peer_id
from meshwit.model.signed_records import Signer, Verifier
from meshwit.peer.transport.handshake.messages import NONCE_BYTES, Purpose
from meshwit.peer.transport.handshake.states import Authority, ClientHandshake, ServerHandshake
from meshwit.peer.transport.peer_info import INSTANCE_BYTES, PeerInfo
from meshwit.peer.transport.tls_transport import LinkTransport


class HandshakeFactory:
    """Identity of this peer, and its handshakes as client and server. Raises ValueError if certificate and key do not
    match."""

    def __init__(
        self,
        key: Signer,
        transport: LinkTransport,
        authority: Authority,
        info: Callable[[], PeerInfo],
        verify: Verifier,
        entropy: Callable[[int], bytes],
    ) -> None:
        if transport.key != key.public_key:
            raise ValueError("that is not the certificate of this device's key")
        self.certificate = transport.certificate
        self.key = key.public_key
        self.me = peer_id(key.public_key)
        self.instance = entropy(INSTANCE_BYTES)
        self._entropy = entropy
        self._authority = authority
        self._info = info
        self._verify = verify
        self.can_bridge = False

    def client(
        self, certificate: bytes, server_key: bytes, purpose: Purpose, gone: bytes = b"", replaces: bytes = b""
    ) -> ClientHandshake:
        """Makes the side that dialled."""
        return ClientHandshake(
            authority=self._authority,
            verify=self._verify,
            about=self._local_info(),
            certificate=certificate,
            server_key=server_key,
            nonce=self._entropy(NONCE_BYTES),
            purpose=purpose,
            gone=gone,
            replaces=replaces,
            can_bridge=self.can_bridge and purpose == "member",
        )

    def server(
        self,
        joins: bool,
        refuses: Callable[[PeerId, bytes], str],
        can_move: Callable[[PeerId, bytes], bool],
        *,
        nearby: bool = True,
    ) -> ServerHandshake:
        """Makes the side that was dialled; the arguments are those of `ServerHandshake`."""
        return ServerHandshake(
            authority=self._authority,
            verify=self._verify,
            about=self._local_info(),
            certificate=self.certificate,
            nonce=self._entropy(NONCE_BYTES),
            joins=joins,
            refuses=refuses,
            can_move=can_move,
            nearby=nearby,
            can_bridge=self.can_bridge,
        )

    @property
    def protocol(self) -> int:
        """The protocol of this peer."""
        return self._info().protocol

    def _local_info(self) -> PeerInfo:
        return msgspec.structs.replace(self._info(), id=self.me, key=self.key, instance=self.instance)
