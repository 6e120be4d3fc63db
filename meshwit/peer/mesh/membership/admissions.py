"""Admit new devices: pending requests, codes and tokens. Shell."""

import os
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final, assert_never

from meshwit.model.ids import PeerId, peer_id
from meshwit.peer.control.api import PeerError, PendingView
from meshwit.peer.mesh.membership.join_conversation import JoinConversation
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.policy.roles import MeshRole
from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.host_limits import TokenBuckets, host_group
from meshwit.peer.transport.join_stream import JoinStream
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.trust.admitter import Admitter, AdmitterState, Handout
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.join_codes import CODE_LIFETIME_S, CodeBook
from meshwit.peer.trust.join_effects import (
    Admit,
    AskCode,
    Confirm,
    Effect,
    Joined,
    JoinMethod,
    JoinRefused,
    SendMessage,
    Show,
)
from meshwit.peer.trust.join_tokens import make_token

_HOW: Final = {
    JoinMethod.OPEN: "because this mesh is open",
    JoinMethod.APPROVAL: "by approval",
    JoinMethod.CODE: "with the code",
    JoinMethod.TOKEN: "with an invite",
}
PER_HOST_MAX: Final = 4
"""Maximum waiting devices per host. A new one evicts the oldest, so no host can fill the queue."""
REPORT_BURST: Final = 20
"""Events about admissions that are reported at once; after that one every two seconds, since strangers cause them."""
ARRIVAL_S: Final = 10.0
"""Seconds that an admitted device may take until it is linked."""


class _Waiting:
    """One device that waits to be admitted."""

    def __init__(self, admitter: Admitter, conversation: JoinConversation, host: str) -> None:
        self.admitter = admitter
        self.conversation = conversation
        self.host = host
        self.since = time.monotonic()

    def view(self, waiting_id: str) -> PendingView:
        """The device as shown to people."""
        since_s = time.monotonic() - self.since
        return PendingView(
            id=waiting_id, name=self.admitter.name, words=self.admitter.words, address=self.host, since_s=since_s
        )


class Admissions:
    """Devices requesting admission from this member.

    Args:
        taken: returns the names used by mesh devices other than the given one.
        addresses: returns this peer's addresses, which are sent to an admitted device.
        on_change: called with a kind and a message when the waiting list changes.
        on_own: called with an admitted device and the member that invited it as a same-owner device.
        roles: returns the roles that admins have assigned.
    """

    def __init__(
        self,
        keeper: MembershipKeeper,
        taken: Callable[[PeerId], Collection[str]],
        addresses: Callable[[], Sequence[Address]],
        on_change: Callable[[str, str], None],
        on_own: Callable[[PeerId, PeerId], None],
        roles: Callable[[], Mapping[str, MeshRole]] = dict,
    ) -> None:
        self.pass_on: Callable[[PeerId], bytes] = lambda _issuer: b""
        """See `Admitter`."""
        self.on_admitted: Callable[[Admit], None] = lambda _admitted: None
        self.list_revoked_tokens: Callable[[], frozenset[str]] = frozenset
        self._roles = roles
        self._keeper = keeper
        self._taken = taken
        self._addresses = addresses
        self._on_change = on_change
        self._on_own = on_own
        self._codes = CodeBook()
        self._waiting: dict[str, _Waiting] = {}
        self._admitted_at = float("-inf")
        self._closed = False
        self._reports = TokenBuckets(0.5, REPORT_BURST)

    def new_code(self, *, own: bool = False, role: MeshRole | None = None) -> tuple[str, float]:
        """Create a code for one device (`own`: same owner). Return it and its lifetime in seconds.

        Raises:
            ValueError: too many codes are open.
        """
        return self._codes.new(time.time(), os.urandom, own=own, role=role), CODE_LIFETIME_S

    def new_token(
        self,
        hours: float,
        addresses: Sequence[Address],
        *,
        outside: tuple[str, ...] = (),
        own: bool = False,
        role: MeshRole | None = None,
    ) -> str:
        """Create a token for many devices (`own`: same owner). Raises ValueError."""
        membership = self._keeper.membership
        return make_token(
            membership,
            self._keeper.signer,
            time.time(),
            hours,
            addresses,
            os.urandom,
            outside=outside,
            own=own,
            role=role,
        )

    def pending(self) -> list[PendingView]:
        """Devices that wait for approval here, the longest wait first."""
        return [
            request.view(waiting_id)
            for waiting_id, request in self._waiting.items()
            if request.admitter.state is AdmitterState.PENDING
        ]

    def approve(self, waiting_id: str, *, own: bool = False, role: MeshRole | None = None) -> None:
        """Admit a waiting device (`own`: same owner). Raises PeerError if it is no longer waiting."""
        found = self._waiting.get(waiting_id)
        try:
            if found is None or found.conversation.ended:
                raise TrustError("it is no longer waiting here")
            found.conversation.perform(found.admitter.approve(time.time(), own=own, role=role))
        except TrustError as error:
            raise PeerError(error.message, error.hint) from error

    async def serve(self, stream: JoinStream) -> None:
        """Talks to one device until it is admitted, refused or gone."""
        if self._closed:
            return
        joiner = peer_id(stream.peer_key)
        handout = partial(self._handout, joiner)
        admitter = Admitter(
            self._keeper.signer,
            stream.peer_key,
            handout,
            self._codes,
            os.urandom,
            time.time(),
            nearby=stream.is_nearby,
            pass_on=self.pass_on,
        )
        conversation = JoinConversation(admitter, stream, partial(self._perform, joiner))
        before = self._waiting.pop(joiner, None)
        if before is not None:
            before.conversation.close()
        self._make_room(host_group(stream.remote))
        mine = self._waiting[joiner] = _Waiting(admitter, conversation, stream.remote)
        try:
            await conversation.run([])
        except LinkError:
            pass  # the device hung up: it disappears from the list
        finally:
            if self._waiting.get(joiner) is mine:
                del self._waiting[joiner]
                gave_up = admitter.state is AdmitterState.PENDING
                self._notify("gone", f"{admitter.name} is no longer waiting" if gave_up else "")

    @property
    def admitted_lately(self) -> bool:
        """True if a device was admitted so recently that it may still be on its way."""
        return time.monotonic() - self._admitted_at < ARRIVAL_S

    def close(self) -> None:
        """Admits nobody from now on."""
        self._closed = True
        for request in self._waiting.values():
            request.conversation.close()

    def _make_room(self, host: str) -> None:
        theirs = [each for each in self._waiting.values() if host_group(each.host) == host]
        for request in theirs[: max(0, len(theirs) - PER_HOST_MAX + 1)]:
            request.conversation.close()

    def _notify(self, kind: str, text: str) -> None:
        if kind != "admitted" and not self._reports.spend("", time.monotonic()):
            text = ""
        if not self._closed:
            self._on_change(kind, text)

    def _perform(self, joiner: str, effect: Effect) -> None:
        name = self._waiting[joiner].admitter.name if joiner in self._waiting else ""
        match effect:
            case Show(words=words):
                self._notify("pending", f"{name} asks to join: {words}")
            case Admit(certificate=certificate, way=way, host=host):
                self._admitted_at = time.monotonic()
                self.on_admitted(effect)
                self._notify("admitted", f"{certificate.name} is admitted {_HOW[way]}")
                if host is not None:
                    self._on_own(certificate.id, host)
            case JoinRefused(ticket=ticket) if ticket:
                self._notify("gone", f"{name} is passed on to the device that invited it")
            case JoinRefused(reason=reason):
                self._notify("refused", f"{name or 'a device'} is not admitted: {reason}")
            case SendMessage() | AskCode() | Confirm() | Joined():
                raise AssertionError(f"an admitter does not want {type(effect).__name__}")
            case _:
                assert_never(effect)

    def _handout(self, joiner: PeerId) -> Handout:
        return Handout(
            self._keeper.membership,
            tuple(self._addresses()),
            frozenset(self._taken(joiner)),
            self._roles(),
            self.list_revoked_tokens,
        )
