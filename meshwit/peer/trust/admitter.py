"""The member's side of a join: decide whether to admit the device on one connection.

    FRESH -> NONCE_SENT -> PENDING -> DONE     a user approves here (`approve`, `deny`)
    FRESH, NONCE_SENT, PENDING -> CODE_BEGUN -> DONE    the code that this member shows
    FRESH -> TOKEN_BEGUN -> DONE               an invite from any member
    FRESH -> DONE                              the mesh is open

Until authenticated or approved, the joiner learns only the mesh name. Everything else is read from `handout` on
admission, since the mesh may change in the ten minutes a user may take. Wrong codes are counted in the `CodeBook`,
shared by all connections. Pure; `now` is seconds since 1970. Messages after `Admit` or `JoinRefused` are ignored.
"""

from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Final

import msgspec

from meshwit.model.ids import PeerId, peer_id
from meshwit.model.signed_records import Signer
from meshwit.peer.policy.roles import MeshRole, Right
from meshwit.peer.trust.certificates import (
    DEPTH_MAX,
    CertificateKind,
    Chain,
    chain_error,
    clean_name,
    decode_chain,
    encode_chain,
    issue,
    unique_name,
)
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.join_codes import CodeBook
from meshwit.peer.trust.join_effects import Admit, Effect, JoinMethod, JoinRefused, RefusalKind, SendMessage, Show
from meshwit.peer.trust.join_messages import (
    NONCE_BYTES,
    CodeAsk,
    CodeProof,
    CodeReply,
    JoinRefusal,
    JoinRequest,
    Message,
    Nonce,
    Reveal,
    TokenAsk,
    TokenProof,
    TokenReply,
    Welcome,
    WelcomeBody,
    decode,
    encode,
    first_that_fit,
    refused_by_other,
    valid_addresses,
)
from meshwit.peer.trust.join_proofs import (
    CodeExchange,
    approval_words,
    commitment,
    constant_time_equal,
    mesh_hash,
    token_message,
)
from meshwit.peer.trust.join_tokens import Address, same_owner_issuer, token_role
from meshwit.peer.trust.keys import Entropy, verify
from meshwit.peer.trust.membership import Membership
from meshwit.peer.trust.role_table import expiry_for, role_in

UNNAMED: Final = "unnamed"
STEP_S: Final = 15.0
"""Timeout for each automatic message from the joiner."""
APPROVAL_S: Final = 600.0
"""Time limit for the person who approves or types a code."""


class Handout(msgspec.Struct, frozen=True):
    """The data that a member gives to a new one, as it is at this moment.

    Attributes:
        membership: of this member.
        addresses: of members, the most stable first.
        taken: names in use, without the joiner's own if it was a member before.
        roles: see `RoleTable.assigned`.
        list_revoked_tokens: gives the ids of the tokens that admitted a device which was later expelled.
    """

    membership: Membership
    addresses: tuple[Address, ...] = ()
    taken: frozenset[str] = frozenset()
    roles: Mapping[str, MeshRole] = {}
    list_revoked_tokens: Callable[[], frozenset[str]] = frozenset


class AdmitterState(Enum):
    """Progress of an admission."""

    FRESH = auto()
    NONCE_SENT = auto()
    PENDING = auto()
    CODE_BEGUN = auto()
    TOKEN_BEGUN = auto()
    DONE = auto()


class Admitter:
    """The admission of one device.

    Args:
        signer: this member's device key.
        joiner_key: the public key that the joiner proved in the handshake of this connection.
        handout: returns the data for a new member.
        codes: the codes that this member shows.
        entropy: returns random bytes.
        now: the time at which the connection was made.
        nearby: the joiner is on the local network. Otherwise it learns not even the mesh name before admission.
        pass_on: returns a relay ticket to the issuer of a valid token that this member cannot redeem; may be empty.

    Attributes:
        name: of the joiner, by its own account.
        words: the two words, once the joiner waits for approval.
    """

    def __init__(
        self,
        signer: Signer,
        joiner_key: bytes,
        handout: Callable[[], Handout],
        codes: CodeBook,
        entropy: Entropy,
        now: float,
        *,
        nearby: bool = True,
        pass_on: Callable[[PeerId], bytes] = lambda _issuer: b"",
    ) -> None:
        self._pass_on = pass_on
        self._nearby = nearby
        self.joiner_key = joiner_key
        self.admitter_key = signer.public_key
        self.state = AdmitterState.FRESH
        self.name = ""
        self.words = ""
        self._signer = signer
        self._me = peer_id(signer.public_key)
        self._handout = handout
        self._codes = codes
        self._entropy = entropy
        self._deadline = now + STEP_S
        self._nonce = b""
        self._other = b""
        self._code = ""
        self._exchange: CodeExchange | None = None

    @property
    def joiner(self) -> PeerId:
        """The id of the joiner."""
        return peer_id(self.joiner_key)

    def receive(self, raw: bytes, now: float) -> list[Effect]:
        """Handles one message of the joiner."""
        if self.state is AdmitterState.DONE:
            return []
        if now >= self._deadline:
            return self.tick(now)
        try:
            message = decode(raw)
        except ValueError as error:
            return self._refuse(RefusalKind.PROTOCOL, f"the other device sent {error}")
        if isinstance(message, JoinRefusal):
            self.state = AdmitterState.DONE
            return [refused_by_other(message)]
        return self._step(message, raw, now)

    def approve(self, now: float, *, own: bool = False, role: MeshRole | None = None) -> list[Effect]:
        """Handle a user's approval; `own` also declares that the device has the same owner.

        Raises:
            TrustError: the joiner is not awaiting approval.
        """
        self._require_pending()
        if now >= self._deadline:
            return self.tick(now)
        return self._admit(JoinMethod.APPROVAL, now, self._me if own else None, role)

    def deny(self, now: float) -> list[Effect]:
        """Handle a user's refusal. Raises TrustError if the joiner is not awaiting approval."""
        self._require_pending()
        return self._refuse(RefusalKind.DENIED, "a member declined")

    def tick(self, now: float) -> list[Effect]:
        """Handles a passed deadline; call it at `next_deadline`."""
        if self.state is AdmitterState.DONE or now < self._deadline:
            return []
        if self.state is AdmitterState.PENDING:
            return self._refuse(RefusalKind.TIMEOUT, "nobody approved within ten minutes", "run meshwit up again")
        return self._refuse(RefusalKind.TIMEOUT, "the other device did not answer in time")

    def next_deadline(self) -> float | None:
        """The time of the next `tick`; None if the join has finished."""
        return None if self.state is AdmitterState.DONE else self._deadline

    def check(self) -> None:
        """Checks the invariants; raises AssertionError."""
        assert (self.state is AdmitterState.PENDING) <= bool(self.words and self.name)
        assert (self.state is AdmitterState.CODE_BEGUN) <= (self._exchange is not None and bool(self._code))
        assert (self.state is AdmitterState.TOKEN_BEGUN) <= bool(self._nonce and self._other)

    def _step(self, message: Message, raw: bytes, now: float) -> list[Effect]:
        match self.state, message:
            case AdmitterState.FRESH, JoinRequest():
                return self._on_request(message, now)
            case AdmitterState.NONCE_SENT, Reveal():
                return self._on_reveal(message, now)
            case ((AdmitterState.FRESH | AdmitterState.NONCE_SENT | AdmitterState.PENDING), CodeAsk()):
                return self._on_code_request(message, raw, now)
            case AdmitterState.CODE_BEGUN, CodeProof():
                return self._on_code_proof(message, now)
            case AdmitterState.FRESH, TokenAsk():
                return self._on_token_request(message, now)
            case AdmitterState.TOKEN_BEGUN, TokenProof():
                return self._on_token_proof(message, now)
            case _:
                return self._refuse(RefusalKind.PROTOCOL, "the other device sent an unexpected message")

    # --- approval, open ------------------------------------------------------------------------------------------

    def _on_request(self, message: JoinRequest, now: float) -> list[Effect]:
        if len(message.commitment) != NONCE_BYTES:
            return self._refuse(RefusalKind.PROTOCOL, "the other device sent a malformed request")
        self.name = clean_name(message.name)
        membership = self._handout().membership
        if membership.open:
            return self._admit(JoinMethod.OPEN, now)
        if self.joiner in membership.expelled:
            return self._refuse_expelled(membership)
        if not role_in(membership.chain, self._handout().roles).may(Right.MANAGE):
            return self._refuse(RefusalKind.DENIED, "only an admin's device can approve: looking for one")
        self._other, self._nonce = message.commitment, self._entropy(NONCE_BYTES)
        self._enter(AdmitterState.NONCE_SENT, now + STEP_S)
        return [SendMessage(encode(Nonce(self._nonce, membership.mesh_name if self._nearby else UNNAMED)))]

    def _on_reveal(self, message: Reveal, now: float) -> list[Effect]:
        if len(message.nonce) != NONCE_BYTES or not constant_time_equal(commitment(message.nonce, self), self._other):
            return self._refuse(
                RefusalKind.PROTOCOL, "the other device changed its nonce: somebody may be listening in"
            )
        self.words = approval_words(message.nonce, self._nonce, self)
        self._enter(AdmitterState.PENDING, now + APPROVAL_S)
        return [Show(self.words, self.name)]

    # --- code ----------------------------------------------------------------------------------------------------

    def _on_code_request(self, message: CodeAsk, raw: bytes, now: float) -> list[Effect]:
        self.name = clean_name(message.name)
        closed = self._refuse_if_closed(now)
        if closed:
            return closed
        busy_s = self._codes.busy_s(now)
        if busy_s:
            return self._refuse(RefusalKind.CLOSED, "too many codes are being tried here", _retry_hint(busy_s))
        code = self._codes.begin(now, message.number)
        if code is None:
            return self._refuse(
                RefusalKind.UNKNOWN_CODE,
                f"no open code begins with {message.number} here",
                "a code is valid once, for ten minutes: show a new one with meshwit invite",
            )
        self._code = code
        self._exchange = CodeExchange(code, self, self._entropy, joining=False)
        reply = encode(CodeReply(self._exchange.share))
        fault = self._exchange.finish(message.share, raw, reply)
        if fault:
            return self._refuse(RefusalKind.PROTOCOL, fault)
        self._enter(AdmitterState.CODE_BEGUN, now + STEP_S)
        return [SendMessage(reply)]

    def _on_code_proof(self, message: CodeProof, now: float) -> list[Effect]:
        """Rejects closed and used codes before it checks the proof, so exchanges begun earlier gain nothing."""
        assert self._exchange is not None
        closed = self._refuse_if_closed(now)
        if closed:
            return closed
        if not self._codes.is_valid(self._code, now):
            return self._refuse(
                RefusalKind.UNKNOWN_CODE, "the code was used or has expired", "show a new one with meshwit invite"
            )
        if not constant_time_equal(self._exchange.joiner_proof(), message.proof):
            self._codes.count_wrong(now)
            return self._refuse(
                RefusalKind.WRONG_CODE, "the code is wrong", "compare it with the one on the other device"
            )
        host = self._me if self._codes.is_for_own(self._code) else None
        return self._admit(JoinMethod.CODE, now, host, self._codes.role_for(self._code))

    def _refuse_if_closed(self, now: float) -> list[Effect]:
        closed_s = self._codes.closed_s(now)
        if not closed_s:
            return []
        return self._refuse(RefusalKind.CLOSED, "there were too many wrong codes", _retry_hint(closed_s))

    # --- token ---------------------------------------------------------------------------------------------------

    def _on_token_request(self, message: TokenAsk, now: float) -> list[Effect]:
        self.name = clean_name(message.name)
        membership = self._handout().membership
        if len(message.nonce) != NONCE_BYTES:
            return self._refuse(RefusalKind.PROTOCOL, "the other device sent a malformed request")
        if not constant_time_equal(mesh_hash(membership.mesh, message.nonce, self), message.mesh_hash):
            return self._refuse(RefusalKind.WRONG_MESH, "the invite is for a different mesh")
        self._other, self._nonce = message.nonce, self._entropy(NONCE_BYTES)
        self._enter(AdmitterState.TOKEN_BEGUN, now + STEP_S)
        return [SendMessage(encode(TokenReply(self._nonce, encode_chain(membership.chain))))]

    def _on_token_proof(self, message: TokenProof, now: float) -> list[Effect]:
        membership = self._handout().membership
        try:
            chain = decode_chain(message.chain)
        except ValueError as error:
            return self._refuse(RefusalKind.PROTOCOL, f"the invite is damaged: {error}")
        key = chain[-1].subject if chain else b""
        fault = chain_error(chain, membership.mesh, key, now, membership.expelled, kind=CertificateKind.INVITE)
        if fault:
            return self._refuse(RefusalKind.INVITE, f"the invite is not valid: {fault}", "ask a member for another one")
        signed = token_message(self.name, self._other, self._nonce, self)
        if not verify(key, signed, message.signature):
            return self._refuse(RefusalKind.PROTOCOL, "the other device does not hold the key of its invite")
        if chain[-1].id in self._handout().list_revoked_tokens():
            reason = "the invite was revoked, because someone who joined with it was removed"
            return self._refuse(RefusalKind.INVITE, reason, "ask a member for another one")
        return self._admit(JoinMethod.TOKEN, now, same_owner_issuer(chain), token_role(chain), chain)

    # --- outcome -------------------------------------------------------------------------------------------------

    def _admit(
        self, way: JoinMethod, now: float, host: PeerId | None = None, role: MeshRole | None = None, token: Chain = ()
    ) -> list[Effect]:
        handout, inviter = self._handout(), token[:-1]
        membership = handout.membership
        if self.joiner in membership.expelled:
            return self._refuse_expelled(membership)
        if len(membership.chain) >= DEPTH_MAX:
            return self._refuse(
                RefusalKind.FULL, "this member's certificate chain is too long to admit others", "ask another one"
            )
        inviter_role = role_in(inviter or membership.chain, handout.roles)
        if refusal := inviter_role.refusal(Right.MANAGE if host is None else Right.ADD_OWN_DEVICES):
            return self._refuse(RefusalKind.INVITE if inviter else RefusalKind.DENIED, refusal, "ask an admin")
        granted = inviter_role if host is not None else min(inviter_role, MeshRole.TRUSTED if role is None else role)
        # A trusted device has always been able to redeem the tokens for the founder's own devices.
        if role_in(membership.chain, handout.roles) < (min(granted, MeshRole.TRUSTED) if role is None else granted):
            reason = f"a device with at least the role `{granted}` must be online"
            return self._refuse(RefusalKind.DENIED, reason, ticket=self._pass_on(inviter[-1].id) if inviter else b"")
        name = unique_name(self.name, handout.taken | {membership.name})
        certificate = issue(self._signer, membership.mesh, self.joiner_key, name, now, expiry_for(granted))
        chain: Chain = (*membership.chain, certificate)
        body = encode(_body(way, handout, chain, own=host is not None))
        proof = self._exchange.admitter_proof(body) if way is JoinMethod.CODE and self._exchange else b""
        self.state = AdmitterState.DONE
        code = self._code if way is JoinMethod.CODE else ""
        if code:
            self._codes.remove_used(code)
        admitted = Admit(certificate, chain, way, code, host, token[-1] if token else None)
        return [SendMessage(encode(Welcome(body, proof))), admitted]

    def _refuse_expelled(self, membership: Membership) -> list[Effect]:
        return self._refuse(
            RefusalKind.EXPELLED,
            f"this device was expelled from {membership.mesh_name}",
            "it can only come back as a new device: run meshwit leave, then meshwit up",
        )

    def _refuse(self, why: RefusalKind, reason: str, hint: str = "", ticket: bytes = b"") -> list[Effect]:
        self.state = AdmitterState.DONE
        return [SendMessage(encode(JoinRefusal(why, reason, hint, ticket))), JoinRefused(reason, hint, why, ticket)]

    def _enter(self, state: AdmitterState, deadline: float) -> None:
        self.state = state
        self._deadline = deadline

    def _require_pending(self) -> None:
        if self.state is not AdmitterState.PENDING:
            raise TrustError(f"{self.name or 'this device'} is no longer waiting for approval")


def _body(way: JoinMethod, handout: Handout, chain: Chain, *, own: bool) -> WelcomeBody:
    membership = handout.membership
    return WelcomeBody(
        way=way,
        mesh_key=membership.mesh_key,
        mesh_name=membership.mesh_name,
        chain=encode_chain(chain),
        secrets=membership.secrets[:1],
        expulsions=first_that_fit(membership.expulsions),
        addresses=valid_addresses(handout.addresses),
        own=own,
    )


def _retry_hint(seconds: float) -> str:
    return f"try again in {int(seconds) + 1} s"
