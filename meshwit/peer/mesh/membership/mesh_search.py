"""Find a mesh for a starting device to rejoin or join, or create one. Shell.

Tries in order: a saved membership; an invite; a member among the user's other peers on this device; a nearby mesh,
requesting admission from each one while the owner may type a code; a new mesh.
"""

import asyncio
import math
import os
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final, assert_never

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.control.peer_options import JoinPrompt, UpError, UpOptions
from meshwit.peer.mesh.address_book import DEFAULT_PORT, resolve
from meshwit.peer.mesh.lan.discovery import Discovery
from meshwit.peer.mesh.lan.sightings import mesh_hash
from meshwit.peer.mesh.membership.join_advice import explain_code_failure, explain_unanswered
from meshwit.peer.mesh.membership.join_conversation import JoinConversation
from meshwit.peer.mesh.membership.member_probe import AnsweringPeer, Hint, HintSource, MemberProbe
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.mesh.membership.named_hosts import check_named_hosts
from meshwit.peer.mesh.membership.reply_exchange import ReplyExchange, plan_exchange
from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.join_stream import JoinStream
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.links import Links
from meshwit.peer.transport.nat.doctor_findings import explain_silence
from meshwit.peer.transport.nat.reply_codes import REPLY_S
from meshwit.peer.trust.certificates import Certificate, clean_name
from meshwit.peer.trust.code_words import read_code
from meshwit.peer.trust.join_effects import (
    Admit,
    AskCode,
    Confirm,
    Effect,
    Joined,
    JoinMethod,
    JoinRefused,
    RefusalKind,
    SendMessage,
    Show,
)
from meshwit.peer.trust.join_tokens import Token, read_token
from meshwit.peer.trust.joiner import Joiner
from meshwit.peer.trust.keys import DeviceKey
from meshwit.peer.trust.membership import Membership, create_mesh
from meshwit.peer.trust.ownership_claims import PersonClaim, PersonOffer, new_person
from meshwit.peer.trust.ownership_files import save_ownership
from meshwit.peer.trust.ownership_table import PersonMemory
from meshwit.peer.trust.profile_store import Home, Profile
from meshwit.system import SYSTEM
from meshwit.system.home import account_name

BROWSE_S: Final = 1.5
"""Time for which a new device looks for a mesh before it founds one."""
BROWSE_MINE_S: Final = 30.0
"""Extra time with `--mine`, which says that there is another device. Its peer may still be starting."""
BROWSE_OPEN_S: Final = 0.7
"""Random extra time with `--open`, so that devices that start together do not all found a mesh."""
INVITE_TRIES_S: Final = 60.0
"""Time for which a device with an invite looks for a member."""
PUNCH_TURN_S: Final = 15.0
"""Time for punching before the token's addresses are tried again."""
WHOSE_S: Final = 60.0
"""Timeout of the ownership prompt. Without an answer, the device starts unowned."""
ASK_AGAIN_S: Final = 2.0
ASK_OPEN_AGAIN_S: Final = 60.0
"""Pause before an open mesh that the owner did not ask for is asked again: it issues a certificate each time."""
MESHES_MAX: Final = 16
"""Meshes in which a request waits at the same time."""
PROBES_MAX: Final = 64
"""Connections at the same time. Lower: addresses that lead nowhere delay a join; higher: macOS runs out of files."""

OpenJoin = Callable[[Address], Awaitable[JoinStream]]
ShowWords = Callable[[str, str], None]


class MeshPlace(msgspec.Struct, frozen=True):
    """A membership and how this device obtained it.

    Attributes:
        contacts: member addresses learned while joining.
        message: a message for the owner; empty if nothing was done.
        host: certificate of the member that admitted this device or issued its token; None if unverified.
        way: the join method.
        own: the host claims to have the same owner as this device.
        exchange: the exchange of codes by which it joined, if any.
    """

    membership: Membership
    contacts: tuple[Address, ...] = ()
    message: str = ""
    host: Certificate | None = None
    way: JoinMethod = JoinMethod.OPEN
    own: bool = False
    exchange: ReplyExchange | None = None


class MeshSearch:
    """The search of one device for its mesh.

    Args:
        name: of this device.
    """

    def __init__(
        self,
        home: Home,
        profile: Profile,
        options: UpOptions,
        prompt: JoinPrompt,
        links: Links,
        name: str,
    ) -> None:
        self._home = home
        self._profile = profile
        self._options = options
        self._prompt = prompt
        self._links = links
        self._problem = "no member was found on this network"
        self._refusal = ""
        self._name = name
        self._named: list[Hint] = []
        self._sighted = asyncio.Event()
        self._discovery = Discovery(lambda _: self._sighted.set())
        self._browsed_at = 0.0
        """The time by which all members on the local network should have answered."""
        self._places = asyncio.Semaphore(PROBES_MAX)
        self._turn = asyncio.Lock()
        self._not_before: dict[PeerId, float] = {}
        """When a member may be asked for approval again."""
        self._meshes: dict[str, str] = {}
        """The names of the meshes that have taken a request, by the argument of `_ask_mesh`."""
        self._said: set[str] = set()

    async def enter(self) -> MeshPlace:
        """Finds or founds a mesh. Raises UpError."""
        options = self._options
        if options.invite:
            return await self._join_by_invite(options.invite)
        if not options.new:
            for membership in self._home.memberships()[:1] if options.peers else ():
                await check_named_hosts(self._home, self._links, MembershipKeeper(self._profile, membership), options)
            adopted = self._home.adopt(self._profile, time.time(), self._name)
            if adopted is not None:
                return MeshPlace(adopted, (), f"joined {adopted.mesh_name}, the mesh of your other peer on this device")
        return await self._join_by_search()

    # --- ways into a mesh --------------------------------------------------------------------------------------

    async def _join_by_invite(self, text: str) -> MeshPlace:
        try:
            token = read_token(text, time.time())
        except ValueError as error:
            raise UpError(str(error), "a member makes one with: meshwit invite --token") from error
        self._named = [[(host, port or DEFAULT_PORT)] for host, port in (*token.addresses, *self._options.peers)]
        try:
            await self._discovery.start()
            return await self._redeem(token)
        finally:
            await self._discovery.close()

    async def _redeem(self, token: Token) -> MeshPlace:
        """Offer the token to the members that answer. If none does, explain why, and try an exchange of codes."""
        issuer, mesh, started = token.chain[-2], mesh_hash(token.mesh), time.monotonic()
        exchange: ReplyExchange | None = None
        is_explained = False
        while time.monotonic() - started < (REPLY_S if exchange else INVITE_TRIES_S):
            async with self._probe(lambda: [*self._seen(mesh), *self._named]) as probe:
                async for _, address in probe:
                    ended = await self._join_through(address, token=token)
                    if isinstance(ended, JoinRefused) and ended.ticket:
                        by_relay = partial(self._connect_by_relay, ended.ticket)
                        ended = await self._join_through(address, token=token, open_join=by_relay)
                    if joined := self._check_admission(ended):
                        return self._finish_join(joined, issuer)
            self._sighted.clear()
            seen = {address for hint in self._seen(mesh) for address in hint}
            for address, error in probe.unanswered():
                if address in seen and not self._refusal:  # it is on this network, so NAT is not the cause
                    self._refusal = explain_unanswered(address, error)
            if not is_explained and time.monotonic() - started >= ASK_AGAIN_S:
                is_explained, exchange = True, self._explain_silence(token)
            if exchange is None:
                await self._wait_for_sighting(ASK_AGAIN_S)
                continue
            ended = await self._join_through(exchange.join_at, token=token, open_join=self._punch)
            if joined := self._check_admission(ended):
                return msgspec.structs.replace(self._finish_join(joined, issuer), exchange=exchange)
        problem = self._refusal or self._problem
        raise UpError(f"no member of {token.mesh_name} admitted this device: {problem}", "run: meshwit doctor")

    def _check_admission(self, ended: Joined | JoinRefused) -> Joined | None:
        """The admission, if it is one. Raises UpError for a refusal that every member would repeat."""
        if isinstance(ended, Joined):
            return ended
        if ended.why in (RefusalKind.INVITE, RefusalKind.EXPELLED):
            raise UpError(ended.reason, ended.hint)
        self._problem = ended.reason
        if ended.why not in (RefusalKind.WRONG_MESH, RefusalKind.GIVEN_UP):
            self._refusal = ended.reason
        return None

    def _explain_silence(self, token: Token) -> ReplyExchange | None:
        exchange = plan_exchange(token, self._profile.key.id, self._options.public_addresses or ())
        port = token.addresses[-1][1] if token.addresses else DEFAULT_PORT
        could_reply = bool(token.outside) and exchange is None
        text = self._refusal or explain_silence(token.addresses, token.chain[-2].name, port, has_outside=could_reply)
        if exchange is None:
            self._prompt.say(text)
        else:
            self._prompt.waiting(f"{text.splitlines()[0]}\n{exchange.instructions}")
        return exchange

    async def _connect_by_relay(self, ticket: bytes, address: Address) -> JoinStream:
        return await self._links.join_over(await self._links.dial_relay([address], ticket), address)

    async def _punch(self, address: Address) -> JoinStream:
        try:
            async with asyncio.timeout(PUNCH_TURN_S):
                stream = await self._links.raw.punch(address[1], address)
        except TimeoutError:
            raise LinkError("timeout", "the reply code was not used there, or a router's NAT changes ports") from None
        return await self._links.join_over(stream, address)

    async def _join_by_search(self) -> MeshPlace:
        options = self._options
        if options.new:
            return self._create_mesh()
        await self._name_members(options.peers)
        asked = ", ".join(map(format_address, options.peers))
        no_answer = UpError(f"nobody answers at {asked}", "is `meshwit up` running there? run: meshwit doctor")
        if options.peers and not (self._named or options.open):
            raise no_answer
        try:
            await self._discovery.start()
            self._browsed_at = 0.0 if self._discovery.deaf else time.monotonic() + BROWSE_S
            if not self._hints() and not self._discovery.deaf:
                await self._wait_for_sighting(BROWSE_S + (random.uniform(0, BROWSE_OPEN_S) if options.open else 0.0))
                if options.mine and not self._hints():
                    self._prompt.say(f"no mesh found yet: looking for your other device for {BROWSE_MINE_S:g} s more")
                    await self._wait_for_sighting(BROWSE_MINE_S)
            if not self._hints():
                if options.peers:
                    raise no_answer
                return self._create_mesh()
            return await self._request_admission()
        finally:
            await self._discovery.close()

    def _create_mesh(self) -> MeshPlace:
        """Create a mesh named after the user and host, and an owner identity for this device."""
        user = self._options.person or account_name()
        mesh = clean_name(f"{user}@{clean_name(SYSTEM.host_name().split('.')[0])}")
        membership = create_mesh(
            self._profile.key,
            mesh,
            time.time(),
            os.urandom,
            device_name=clean_name(self._name),
            open=self._options.open,
        )
        self._profile.save_membership(membership)
        self._create_owner(membership, user)
        return MeshPlace(membership, (), f"created the mesh {mesh}")

    def _create_owner(self, membership: Membership, name: str) -> None:
        first = new_person(self._profile.key, membership.mesh, name, os.urandom, time.time())
        memory = PersonMemory(membership.mesh, first, changed_at=time.time_ns() // 1_000_000)
        save_ownership(self._profile.folder, memory)

    async def _request_admission(self) -> MeshPlace:
        """Waits until a member approves, a valid code is typed, or the user gives up."""
        waiting = asyncio.create_task(self._wait_for_approval())
        typing = asyncio.create_task(self._prompt.code())
        try:
            while True:
                done, _ = await asyncio.wait((waiting, typing), return_when=asyncio.FIRST_COMPLETED)
                if waiting in done:
                    return self._finish_join(waiting.result())
                try:
                    code = read_code(typing.result())
                except ValueError as error:  # mistyped: the request keeps waiting meanwhile
                    self._prompt.wrong_code(str(error))
                    typing = asyncio.create_task(self._prompt.code())
                    continue
                waiting.cancel()
                (ended,) = await asyncio.gather(waiting, return_exceptions=True)
                if isinstance(ended, Joined):  # approved at the same moment
                    return self._finish_join(ended)
                if isinstance(ended, UpError):
                    raise ended
                joined = await self._join_by_code(code)
                if joined is not None:
                    return self._finish_join(joined)
                waiting = asyncio.create_task(self._wait_for_approval())
                typing = asyncio.create_task(self._prompt.code())
        finally:
            waiting.cancel()
            typing.cancel()
            await asyncio.gather(waiting, typing, return_exceptions=True)

    async def _wait_for_approval(self) -> Joined:
        """Waits in all meshes nearby at once, or only at the hosts that the owner named.

        Raises:
            UpError: each of them refuses this device for good.
        """
        if self._named:
            nearby = [self._seen] if self._options.open else []  # its owner accepts any mesh
            ended = await self._ask_mesh("", *self._named_sources(), *nearby)
            if isinstance(ended, JoinRefused):
                raise UpError(ended.reason, ended.hint)
            return ended
        requests: dict[str, asyncio.Task[Joined | JoinRefused]] = {}
        try:
            while True:
                self._sighted.clear()
                for mesh in (each.mesh_hash for each in self._discovery.sightings):
                    if mesh not in requests and len(requests) < MESHES_MAX:
                        requests[mesh] = asyncio.create_task(self._ask_mesh(mesh, partial(self._seen, mesh)))
                waiting = [each for each in requests.values() if not each.done()]
                left_s = self._browsed_at - time.monotonic()
                refusals: list[JoinRefused] = []
                for ended in (each.result() for each in requests.values() if each.done()):
                    if isinstance(ended, Joined):
                        return ended
                    refusals.append(ended)
                if refusals and not waiting and left_s <= 0:
                    raise UpError(refusals[0].reason, refusals[0].hint)
                sighted = asyncio.create_task(self._sighted.wait())
                try:
                    timeout_s = left_s if left_s > 0 else None
                    await asyncio.wait((sighted, *waiting), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    sighted.cancel()
        finally:
            for request in requests.values():
                request.cancel()
            await asyncio.gather(*requests.values(), return_exceptions=True)

    async def _ask_mesh(self, mesh: str, *sources: HintSource) -> Joined | JoinRefused:
        """Asks the members in turn, and waits at the first that takes the request. A returned refusal is final.

        Args:
            mesh: its hash; empty for named hosts, which may be in several meshes.
        """
        while True:
            refusal: JoinRefused | None = None
            async with self._probe(*sources) as probe:
                async for member in probe:
                    if (ended := await self._ask_member(mesh, member)) is None:
                        continue
                    if mesh or isinstance(ended, Joined):
                        return ended
                    refusal = ended
            if refusal is not None:
                return refusal
            for unanswered in probe.unanswered():
                self._say_once(explain_unanswered(*unanswered))
            await asyncio.sleep(ASK_AGAIN_S)

    async def _ask_member(self, mesh: str, member: AnsweringPeer) -> Joined | JoinRefused | None:
        if time.monotonic() < self._not_before.get(member.id, 0.0):
            return None
        turn = ExitStack()

        def show(words: str, name: str) -> None:
            turn.close()
            self._meshes[mesh] = name
            self._prompt.found(list(self._meshes.values()))
            self._prompt.words(words, name)

        self._not_before[member.id] = math.inf  # a second request would displace this one
        pause_s = 0.0
        try:
            if self._options.open:  # two open meshes must not both admit this device
                await self._turn.acquire()
                turn.callback(self._turn.release)
            ended = await self._join_through(member.address, accept_open=self._options.open, show=show)
            if isinstance(ended, Joined):
                turn.pop_all()  # the search is over, so no other mesh gets a turn
                return ended
            is_open = ended.why is RefusalKind.OPEN_MESH
            pause_s = ASK_OPEN_AGAIN_S if is_open else 0.0
            self._say_once(f"{ended.reason}; {ended.hint}" if is_open else ended.reason)
            return ended if ended.why is RefusalKind.EXPELLED else None
        finally:
            turn.close()
            self._not_before[member.id] = time.monotonic() + pause_s

    async def _join_by_code(self, code: str) -> Joined | None:
        """Tries the code at every member, since only the one that shows it knows it."""
        refusals: list[tuple[Address, JoinRefused]] = []
        async with self._probe(*self._named_sources(), self._seen) as probe:
            while True:
                async for _, address in probe:
                    ended = await self._join_through(address, code=code)
                    if isinstance(ended, Joined):
                        return ended
                    # A refusal does not end the search: the peer that gave it may belong to another mesh.
                    refusals.append((address, ended))
                if (left_s := self._browsed_at - time.monotonic()) <= 0:
                    break
                self._sighted.clear()
                await self._wait_for_sighting(left_s)
        failure = explain_code_failure(refusals, probe.unanswered())
        (self._prompt.wrong_code if failure.is_wrong else self._prompt.say)(failure.text)
        return None

    def _say_once(self, text: str) -> None:
        if text not in self._said:
            self._said.add(text)
            self._prompt.say(text)

    # --- one member --------------------------------------------------------------------------------------------

    async def _join_through(
        self,
        address: Address,
        *,
        code: str = "",
        token: Token | None = None,
        accept_open: bool = False,
        show: ShowWords = lambda _words, _name: None,
        open_join: OpenJoin | None = None,
    ) -> Joined | JoinRefused:
        """Try to join through the member at an address; an unreachable member counts as GIVEN_UP."""
        try:
            stream: JoinStream = await (open_join or self._links.open_join)(address)
        except LinkError as error:
            return JoinRefused(f"{format_address(address)}: {error.message}", "", RefusalKind.GIVEN_UP)
        ending: list[Joined | JoinRefused] = []
        joiner = Joiner(
            self._profile.key,
            stream.peer_key,
            self._name,
            os.urandom,
            code=code,
            token=token,
            accept_open=accept_open,
            confirm=True,
        )
        asked: list[Confirm] = []
        conversation = JoinConversation(joiner, stream, partial(self._perform, stream, show, asked, ending))
        with suppress(LinkError):
            await conversation.run(joiner.start(time.time()))
        if asked and not ending:
            agreed = await self._prompt.confirm(asked[0].words, asked[0].name)
            conversation.perform(joiner.confirm(time.time()) if agreed else joiner.deny(time.time()))
        if not ending:
            return JoinRefused(f"{format_address(address)} hung up", "", RefusalKind.GIVEN_UP)
        if isinstance(ending[0], Joined) and open_join != self._punch:
            # This address is known to lead to a member. Most of those that it names may not, from here.
            return msgspec.structs.replace(ending[0], addresses=(address,))
        return ending[0]

    def _perform(
        self,
        stream: JoinStream,
        show: ShowWords,
        asked: list[Confirm],
        ending: list[Joined | JoinRefused],
        effect: Effect,
    ) -> None:
        match effect:
            case Show(words=words, name=name):
                show(words, name)
            case Joined() | JoinRefused():
                ending.append(effect)
            case AskCode():
                pass  # one code prompt stays open for all members
            case Confirm():
                asked.append(effect)
                stream.close()  # the member has sent everything; the person takes time to answer
            case SendMessage() | Admit():
                raise AssertionError(f"a joiner does not want {type(effect).__name__} here")
            case _:
                assert_never(effect)

    def _finish_join(self, joined: Joined, host: Certificate | None = None) -> MeshPlace:
        membership = joined.membership
        is_open = joined.way is JoinMethod.OPEN
        if self._options.open and not is_open:
            membership = msgspec.structs.replace(membership, open=True)
        self._profile.save_membership(membership)
        message, wanted = f"joined {membership.mesh_name} as {membership.name}", clean_name(self._name)
        if membership.name.startswith(f"{wanted}-"):
            message += (
                f"\nanother device is called {wanted}; if that was this one, reinstalled: meshwit forget {wanted}"
            )
        host = None if is_open else host or membership.chain[-2]
        return MeshPlace(membership, joined.addresses, message, host, joined.way, joined.own)

    async def confirm_ownership(self, place: MeshPlace) -> None:
        """Ask the user to confirm the admitting member's claim that both devices have the same owner, or for a name.

        Confirming lets that member run any code here. `--mine` therefore does not apply to approvals, which an
        impostor can give if nobody compares the words.
        """
        if place.host is None:
            return
        agreed = self._options.mine and place.way is not JoinMethod.APPROVAL
        if place.own and not agreed:
            with suppress(TimeoutError):
                async with asyncio.timeout(WHOSE_S):
                    agreed = await self._prompt.mine(place.host.name)
        if agreed:
            if not place.own:
                self._prompt.say(f"{place.host.name} must confirm: run `meshwit mine` there")
            claim = PersonClaim(offers={place.host.id: PersonOffer()})
            save_ownership(self._profile.folder, PersonMemory(place.membership.mesh, claim))
        elif not (self._options.person or self._options.mine):
            with suppress(TimeoutError):
                async with asyncio.timeout(WHOSE_S):
                    if name := await self._prompt.person(account_name()):
                        self._create_owner(place.membership, name)

    # --- members to ask ----------------------------------------------------------------------------------------

    async def _wait_for_sighting(self, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._sighted.wait()

    async def _name_members(self, addresses: Sequence[Address]) -> None:
        for host, port in addresses:
            try:
                self._named.append(await resolve((host, port or DEFAULT_PORT)))
            except OSError as error:
                self._prompt.say(str(error))

    def _seen(self, mesh: str = "") -> list[Hint]:
        """The members on the local network: those of the mesh with that hash, or all."""
        return [each.addresses for each in self._discovery.sightings if mesh in ("", each.mesh_hash)]

    def _hints(self) -> list[Hint]:
        return [*self._named, *self._seen()]

    def _named_sources(self) -> list[HintSource]:
        """The hosts that the owner named, in their order."""
        return [partial(tuple, [each]) for each in self._named]

    def _probe(self, *sources: HintSource) -> MemberProbe:
        return MemberProbe(self._links, sources, self._places)


async def enter_open_mesh(
    open_join: OpenJoin, key: DeviceKey, name: str, addresses: Sequence[Address]
) -> Joined | None:
    """Joins the mesh of a nearby member if it is open; None if it is not, or no member answers."""
    for address in addresses:
        try:
            stream = await open_join(address)
        except LinkError:
            continue
        joined: list[Joined] = []

        def perform(effect: Effect, stream: JoinStream = stream, joined: list[Joined] = joined) -> None:
            if isinstance(effect, Joined) and effect.way is JoinMethod.OPEN:
                joined.append(effect)
            elif isinstance(effect, Show):
                stream.close()  # a person would have to approve: the mesh is not open

        joiner = Joiner(key, stream.peer_key, name, os.urandom, accept_open=True)
        with suppress(LinkError):
            await JoinConversation(joiner, stream, perform).run(joiner.start(time.time()))
        return joined[0] if joined else None
    return None
