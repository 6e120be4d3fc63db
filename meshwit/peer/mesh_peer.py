"""A peer of a mesh, from start to stop, with the commands of its owner. Shell.

Cores make the decisions: who is a member (`trust`), who is alive (`gossip`), which peers to link (`neighbours`), when
to publish the load (`load_reports`).
"""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import numpy  # noqa: F401  (loaded on first use, it would hold the loop of a running peer)

from meshwit.gossip.members import NEVER, KnownMember, MemberState
from meshwit.model.ids import PeerId, short_id
from meshwit.peer.components import PeerComponents
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import (
    Finding,
    InviteKind,
    InviteView,
    MeshEvent,
    MeshView,
    PeerError,
    PeerView,
    PendingView,
    RateView,
)
from meshwit.peer.control.peer_options import JoinPrompt, RunnablePeer, UpError, UpOptions
from meshwit.peer.control.runtime_file import RELINK_VARIABLE
from meshwit.peer.control.views import REPLY_PREFIX, RoleName
from meshwit.peer.jobs.interrupted_jobs import InterruptedJobs
from meshwit.peer.mesh.doctor.network_checks import diagnose
from meshwit.peer.mesh.event_feed import EventFeed
from meshwit.peer.mesh.peer_views import KnownPeer, match_peers, peer_views
from meshwit.peer.monitors.install_watch import InstallWatch
from meshwit.peer.policy.roles import Right
from meshwit.peer.rates.activity_rates import RateError
from meshwit.peer.startup import running_parts
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.transport.addresses import Address
from meshwit.peer.trust.certificates import expelled_in
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.join_effects import Joined
from meshwit.peer.trust.profile_store import Home, Profile
from meshwit.plugins.packages import RESTART_ADVICE
from meshwit.system import SYSTEM
from meshwit.updates.staging import DUE_VARIABLE, TRIAL_VARIABLE
from meshwit.version import __version__

RELINK_WITHIN_S: Final = 15.0
"""How long after a restart new jobs wait for the peers that were linked. Lower fails a job that only one of them can
run; higher delays jobs if one was switched off meanwhile."""
MEET_EVERY_S: Final = 0.01
OFFERED_WITHIN_S: Final = 8.0
"""Wait for a linked member to offer its slots. Lower leaves out a busy one; higher delays jobs if it hangs."""
SEEN_WITHIN_S: Final = 0.5
"""Time in which multicast finds members nearby, also those that have moved to another address."""
LEAVE_AFTER_S: Final = 0.5
"""Time for other peers to learn that a leaving device no longer has an owner."""
QUIET_LOOKS: Final = 3
"""Checks without a task before an update, so that leaders can fetch the last results."""
INSTALLS_EVERY_S: Final = 1.0
"""Polling interval for package folders; a check takes microseconds."""
FIRST_SIGN_EVERY_S: Final = 3.0
"""Replaces it until there is a sign of an installation."""
AWAY_SHOWN_S: Final = 60 * 86_400.0
"""Time for which a member that is away stays in the list of peers."""
_STATES: Final = {
    MemberState.ALIVE: "alive",
    MemberState.SUSPECT: "suspect",
    MemberState.DEAD: "dead",
    MemberState.LEFT: "left",
}


class MeshPeer:
    """One peer; `run` it once.

    Args:
        options: options by its owner.
        prompt: asks the owner while the peer joins a mesh.
        profile: name of the profile to use, which must be in a mesh; by default the first that no process uses.
    """

    def __init__(self, options: UpOptions, prompt: JoinPrompt, profile: str | None = None) -> None:
        self._options = options
        self._profile = profile
        self._prompt = prompt
        self._event_feed = EventFeed()
        self._stop = asyncio.Event()
        self._fault: UpError | None = None
        self._parts: PeerComponents | None = None
        self._leaving = False
        self._ended = False
        self._merged: Joined | None = None
        self._is_ready = False
        self._started_at = time.monotonic()
        self.starts_again = False

    async def run(self, ready: Callable[[RunnablePeer], None]) -> None:
        """Run until `down`, `leave` or cancellation.

        Args:
            ready: called once, when the peer is a member and its control API answers.

        Raises:
            UpError: the peer cannot start, or cannot continue.
        """
        home = Home(self._options.home)
        try:
            with home.profile(self._profile) as profile:
                if self._profile is not None and profile.load_membership() is None:
                    raise UpError(f"the profile {self._profile} is not in a mesh", "join one: meshwit up")
                contacts: tuple[Address, ...] | None = ()
                try:
                    while contacts is not None:
                        contacts = await self._run_in_mesh(home, profile, ready, contacts)
                finally:
                    self._event_feed.close()
                    if self._leaving:
                        profile.leave()
        except TrustError as error:
            raise UpError(error.message, error.hint) from error
        if self._fault is not None:
            raise self._fault

    async def _run_in_mesh(
        self, home: Home, profile: Profile, ready: Callable[[RunnablePeer], None], contacts: tuple[Address, ...]
    ) -> tuple[Address, ...] | None:
        """Run as a member of one mesh. Returns contacts in the next mesh if this one was merged into it, else None."""
        if self._ended:  # during the change to another mesh
            return None
        self._stop.clear()
        self._merged = None
        try:
            async with running_parts(
                api=self,
                home=home,
                profile=profile,
                options=self._options,
                prompt=self._prompt,
                event_feed=self._event_feed,
                contacts=contacts,
                on_expelled=self._on_expulsion,
                on_merge=self._merge,
            ) as (parts, self.exchange):
                self._parts = parts
                earlier, until = os.environ.pop(RELINK_VARIABLE, "").split(), time.monotonic() + RELINK_WITHIN_S
                parts.jobs.await_members = partial(_await_workers, parts, earlier, until)
                if not (self._options.for_command or self._options.ends_at):
                    parts.spawn(self._interrupted_jobs(parts, profile.folder).run())
                    parts.spawn(self._watch_installs(parts, profile.folder))
                    parts.spawn(self._watch_updates(parts, profile.folder))
                if not self._is_ready:
                    self._is_ready = True
                    ready(self)
                await self._stop.wait()
                parts.goodbye()
                if self._merged is None:
                    self._event_feed.close()
        finally:
            self._parts = None
        if self._merged is None:
            return None
        profile.save_membership(self._merged.membership)
        self._event_feed.publish(
            "merged", f"joined {self._merged.membership.mesh_name}, which was made at the same time"
        )
        return self._merged.addresses

    async def _watch_installs(self, parts: PeerComponents, folder: Path) -> None:
        """Restart when idle if the installed controllers differ from the loaded ones."""
        watch, services = InstallWatch(parts.jobs.engine.registry.packages), parts.jobs.engine.services

        def restart_if_idle(changes: str) -> bool:
            if SYSTEM.can_exec and not services.busy_jobs and not self.count_dependent_jobs():
                self._restart(parts, folder, f"{changes.removesuffix(RESTART_ADVICE)}: restarting to use it")
            return self.starts_again

        parts.jobs.on_outdated = restart_if_idle
        while SYSTEM.can_exec:
            while watch.is_unchanged():
                await next_tick(FIRST_SIGN_EVERY_S)
            await next_tick(INSTALLS_EVERY_S)
            changes = "" if services.busy_jobs else await asyncio.to_thread(watch.look)
            if changes and restart_if_idle(changes):
                return

    async def _watch_updates(self, parts: PeerComponents, folder: Path) -> None:
        """Restart for a staged update, once this peer leads no job and has finished its tasks."""
        if os.environ.get(TRIAL_VARIABLE):
            parts.device_watch.drain()
            self.end()
        await parts.updates.is_staged.wait()
        services, quiet_looks = parts.jobs.engine.services, 0
        while quiet_looks < QUIET_LOOKS:
            await next_tick(INSTALLS_EVERY_S)
            is_due = not services.leader_service.jobs
            if is_due:
                parts.device_watch.drain()
            is_quiet = is_due and all(each.state == "idle" for each in services.worker_service.lanes())
            quiet_looks = quiet_looks + 1 if is_quiet and not self.count_dependent_jobs() else 0
        os.environ[DUE_VARIABLE] = parts.me
        self._restart(parts, folder, "restarting to install another version of meshwit")

    def _restart(self, parts: PeerComponents, folder: Path, message: str) -> None:
        self._event_feed.publish("installed", message)
        self.starts_again = parts.jobs.refuses = True
        os.environ[RELINK_VARIABLE] = " ".join(parts.jobs.engine.linked_peers())
        runtime_file.write(folder, runtime_file.starting_record())  # before a client is refused: it then asks again
        self.end()

    def _interrupted_jobs(self, parts: PeerComponents, folder: Path) -> InterruptedJobs:
        name = parts.name_of(parts.me)
        return InterruptedJobs(parts.jobs, name, parts.contact.most_are_online, self._event_feed.publish, folder)

    def _on_expulsion(self, mesh: str) -> None:
        hint = "it can only come back as a new device: meshwit leave, then meshwit up"
        self.end(UpError(f"this device was expelled from {mesh}", hint))

    def _merge(self, joined: Joined) -> None:
        if not self._stop.is_set():
            self._merged = joined
            self._stop.set()

    async def meet(self, within_s: float) -> None:
        """Wait until another member can work for jobs. Returns at once if the address book is empty.

        `within_s` limits the wait for a link. It ends after `SEEN_WITHIN_S` if no member is being dialled.
        """
        parts = self.parts
        loop = asyncio.get_running_loop()
        if not (parts.book.peers or parts.book.hosts):
            return
        waited_s = 0.0
        while len(parts.jobs.engine.leader_service.workers) <= 1:
            if parts.links.links:
                limit_s = OFFERED_WITHIN_S
            elif parts.contact.finder.is_trying:
                limit_s = within_s
            else:
                limit_s = SEEN_WITHIN_S
            if waited_s > limit_s:
                return
            before = loop.time()
            await asyncio.sleep(MEET_EVERY_S)
            # Time in which a busy device did not run this loop says nothing about the other members.
            waited_s += min(loop.time() - before, 2 * MEET_EVERY_S)

    def count_dependent_jobs(self) -> int:
        """Count the streams and jobs that need this peer: those it leads that no standby could resume, and finished
        ones whose outcome or records it is still sending."""
        jobs = self.parts.jobs
        alone = sum(not jobs.known_jobs.is_followed(job.id) for job in jobs.engine.leader_service.jobs)
        return alone + jobs.known_jobs.closing_count + jobs.undelivered

    def end(self, fault: UpError | None = None) -> None:
        """Stop the peer; `run` raises the error, if any."""
        self._fault = self._fault or fault
        self._ended = True
        self._stop.set()

    @property
    def parts(self) -> PeerComponents:
        """Parts of the running peer. Raises PeerError while it starts or stops."""
        if self._parts is None:
            raise PeerError("the peer is starting or stopping")
        return self._parts

    # --- views -------------------------------------------------------------------------------------------------------

    def peers(self) -> list[PeerView]:
        """All known peers, this one first."""
        parts = self.parts
        now = asyncio.get_running_loop().time()
        own = parts.roster.known_peer(parts.me, me=True, heard_s=0.0, address=parts.own_address)
        others = [self._known_peer(member, now) for member in parts.gossip.members.values() if member.id != parts.me]
        others += self._absent_members()
        listed = {each.id for each in others}
        others += [KnownPeer(id=peer, state="dead") for peer in parts.other_protocols.running if peer not in listed]
        persons = parts.persons.names()
        views = [
            msgspec.structs.replace(view, person=persons.get(PeerId(view.id), ""), own=parts.is_own(PeerId(view.id)))
            for view in map(parts.access.with_route, peer_views([own, *others], __version__))
        ]
        if self._is_partial:
            for index, view in enumerate(views):
                if not view.me and view.id not in parts.gossip.members:
                    views[index] = msgspec.structs.replace(view, note="not tracked here, so it may be online")
        return [parts.other_protocols.describe(parts.health.describe(view)) for view in views]

    def mesh(self) -> MeshView:
        """State of the mesh."""
        parts = self.parts
        peers = self.peers()
        membership = parts.keeper.membership
        return MeshView(
            name=membership.mesh_name,
            id=membership.mesh,
            me=peers[0],
            peers_alive=sum(one.state in ("alive", "suspect") for one in peers),
            peers_known=max(len(peers), parts.gossip.known_count),
            is_partial=self._is_partial,
            open=membership.open,
            pending=[each for _, each in self._pending()],
            other_meshes=parts.mesh_merger.other_meshes(),
            up_s=time.monotonic() - self._started_at,
            port=parts.port,
            home=str(parts.home.folder),
            when=parts.when,
            network=parts.access.view(),
            notices=parts.notices.standing(),
            offers=parts.persons.offers(),
        )

    def subscribe(self, after: int | None = None) -> AsyncIterator[MeshEvent]:
        """Yield new events, or those after the given number."""
        return self._event_feed.subscribe(after)

    async def doctor(self) -> list[Finding]:
        """Check this device and its network for reasons why devices do not find each other."""
        parts = self.parts
        found = await diagnose(parts.home.folder, self.mesh(), self.peers(), parts.discovery.instance)
        return [*found, *parts.notices.recent_events()]

    # --- commands ----------------------------------------------------------------------------------------------------

    async def invite(
        self, kind: InviteKind, hours: float, mine: bool = False, role: RoleName | None = None
    ) -> InviteView:
        """Make a new invitation: a code or a token."""
        parts = self.parts
        mesh = parts.keeper.membership.mesh_name
        granted = parts.people.invited_role(role, own=mine)
        try:
            if kind == "code":
                code, expires_in_s = parts.admissions.new_code(own=mine, role=granted)
                return InviteView(kind="code", text=code, expires_in_s=expires_in_s, mesh=mesh, role=role or "")
            await parts.access.wait_for_mapping()
            token = parts.admissions.new_token(
                hours, parts.access.entry_addresses(), outside=parts.access.outside_hosts(), own=mine, role=granted
            )
        except ValueError as error:
            raise PeerError(str(error)) from error
        return InviteView(
            kind="token",
            text=token,
            expires_in_s=hours * 3600,
            mesh=mesh,
            role=role or "",
            note=parts.access.token_note(),
        )

    async def approve(self, name: str, mine: bool = False, role: RoleName | None = None) -> str:
        """Admit a waiting device, given by its name, id or words."""
        wanted = name.strip().lower()
        if wanted.startswith(REPLY_PREFIX):  # it opens a path and admits nobody
            if mine or role:
                raise PeerError("a reply code takes neither --mine nor --role", "give them to `meshwit invite --token`")
            return await self.parts.access.accept_reply(wanted)
        self.parts.people.require(Right.MANAGE)
        granted = self.parts.people.invited_role(role, own=mine)
        found = [
            (holder, request)
            for holder, request in self._pending()
            if wanted in (request.name.lower(), request.id, short_id(request.id), request.words.lower())
        ]
        if not found:
            waiting = ", ".join(each.name for _, each in self._pending())
            hint = f"waiting: {waiting}" if waiting else "no device is waiting; on the new device, run: meshwit up"
            raise PeerError(f"no device named {name} is waiting to join", hint)
        if len(found) > 1:
            both = "; ".join(f"{each.name}: {each.words}" for _, each in found)
            raise PeerError(f"{len(found)} devices named {name} are waiting", f"approve one by its words ({both})")
        holder, pending = found[0]
        by = "" if holder == self.parts.me else self.parts.roster.name(holder)
        if by and mine:  # only that member knows who shows the words
            hint = "let it in there, or leave out --mine here and run `meshwit mine` later"
            raise PeerError(f"{pending.name} is waiting at {by}, which cannot prove here who it is", hint)
        if by and granted is not None:
            await self.parts.people.assign([pending.id], granted)
        if not by:
            self.parts.admissions.approve(pending.id, own=mine, role=granted)
        elif not self.parts.news.ask_to_approve(holder, pending.id):
            raise PeerError(f"{pending.name} is waiting at {by}, which cannot be reached now")
        return f"{by} lets {pending.name} in" if by else f"{pending.name} is admitted"

    async def mine(self, name: str, end: bool) -> str:
        """Declare that a member has the same owner as this device; with `end`, release the member or this device."""
        device = PeerId(self._find_peer(name).id) if name else None
        return self.parts.persons.release(device) if end else self.parts.persons.take(device)

    async def expel(self, name: str) -> str:
        """Expel a member from the mesh for good."""
        target = self._find_peer(name)
        tokens = await self.parts.people.expel([PeerId(target.id)])
        return f"{target.name} is expelled: no peer of the mesh talks to it any more{tokens}"

    async def forget(self, name: str) -> str:
        """Drop a peer that is gone from the lists of all members."""
        target = self._find_peer(name)
        if target.state not in ("dead", "left"):
            raise PeerError(
                f"{target.name} is {target.state}: it would be back at once",
                f"to shut it out permanently: meshwit expel {target.name}",
            )
        if not target.own:
            self.parts.people.require(Right.MANAGE)
        self.parts.contact.forget(PeerId(target.id))
        return f"{target.name} is forgotten; it remains a member and comes back when it runs again"

    async def leave(self) -> str:
        """Leave the mesh for good."""
        name = self.parts.keeper.membership.mesh_name
        is_copied = self.parts.keeper.key_is_copied  # then this device drops the key and the other keeps the identity
        if not is_copied:
            await self.parts.people.leave()
            self.parts.persons.release(None)  # or it would keep its owner after being given away
        self._leaving = True
        asyncio.get_running_loop().call_later(LEAVE_AFTER_S, self.end)
        other = "; another device with the same files stays a member with the same owner until it is expelled"
        return f"left {name}{other if is_copied else ''}"

    async def down(self) -> None:
        """Stop this peer; it stays a member."""
        asyncio.get_running_loop().call_later(0.1, self.end)

    async def rest(self, seconds: float) -> str:
        """Stop working for other devices for the given time."""
        return self.parts.device_watch.rest(seconds)

    async def limit(self, slots: int) -> str:
        """Limit the number of concurrent tasks."""
        return self.parts.device_watch.limit(slots)

    async def bench(self) -> PeerView:
        """Measure this device again."""
        await self.parts.benchmark_service.scores(refresh=True)
        return self.peers()[0]

    async def rate(self, activity: str, refresh: bool) -> RateView:
        """Speed of this device at an activity."""
        try:
            rate = await self.parts.benchmark_service.rate(activity, refresh=refresh)
        except RateError as error:
            raise PeerError(str(error)) from error
        return RateView(
            activity=rate.activity, per_s=rate.per_s, unit=rate.unit, version=rate.version, measured_at=rate.measured_at
        )

    async def need(self, activities: list[str]) -> None:
        """Have all peers measure activities that a job uses, unless they have done so."""
        self.parts.benchmark_service.need(activities)

    # --- inside ------------------------------------------------------------------------------------------------------

    def _known_peer(self, member: KnownMember, now: float) -> KnownPeer:
        parts = self.parts
        link = parts.links.links.get(member.id)
        round_trip_s = member.round_trip_s
        if round_trip_s is None and link is not None:
            round_trip_s = link.round_trip_s or None  # 0 until it is measured
        entry = parts.book.peers.get(member.id)
        heard_s = max(0.0, now - member.heard_at)
        if member.answered_at == NEVER and member.state is MemberState.DEAD and entry is not None:
            heard_s = max(0.0, time.time() - entry.heard_at)  # it was gone before this peer started
        return parts.roster.known_peer(
            member.id,
            state=_STATES[member.state],
            round_trip_s=round_trip_s,
            heard_s=heard_s,
            address=parts.address_of(member.id),
            remembered_name=entry.name if entry is not None else "",
            unlinked_s=parts.contact.unlinked_s(member.id),
        )

    @property
    def _is_partial(self) -> bool:
        return self.parts.gossip.known_count > len(self.parts.gossip.alive()) + 1

    def _absent_members(self) -> list[KnownPeer]:
        """Members that were seen before this peer started, and not since."""
        parts = self.parts
        expelled = parts.keeper.membership.expelled
        away = []
        for peer, chain in parts.contact.chains().items():
            entry = parts.book.peers.get(peer)
            if entry is None or peer == parts.me or peer in parts.gossip.members:
                continue
            heard_s = max(0.0, time.time() - entry.heard_at)
            if expelled_in(chain, expelled) is None and heard_s < AWAY_SHOWN_S:
                address = parts.address_of(peer)
                state = _STATES[MemberState.LEFT if entry.left else MemberState.DEAD]
                known = KnownPeer(id=peer, state=state, heard_s=heard_s, address=address, remembered_name=entry.name)
                away.append(known)
        return away

    def _pending(self) -> list[tuple[PeerId, PendingView]]:
        """Devices that wait to be admitted, each with the member at which it waits; those at this peer first."""
        parts = self.parts
        here = [(parts.me, each) for each in parts.admissions.pending()]
        known = {each.id for _, each in here}
        alive = {member.id for member in parts.gossip.alive() if parts.policy.may(member.id, Right.MANAGE)}
        return here + [one for one in parts.roster.pending() if one[0] in alive and one[1].id not in known]

    def _find_peer(self, name: str) -> PeerView:
        """Find another peer by its name. Raises PeerError."""
        peers = self.peers()
        found = match_peers(name, peers)
        if not found:
            others = ", ".join(one.name for one in peers if not one.me) or "there is no other"
            raise PeerError(f"no peer is named {name}", f"known: {others}")
        if len(found) > 1:
            both = ", ".join(f"{one.name} ({short_id(one.id)})" for one in found)
            raise PeerError(f"{name} may mean {both}", "use the id in parentheses")
        if found[0].me:
            raise PeerError(f"{found[0].name} is this peer", "run: meshwit leave, or meshwit down")
        return found[0]


async def _await_workers(parts: PeerComponents, peers: Sequence[str], until: float) -> None:
    """Wait until these peers can work for the jobs that are led here, at most until that monotonic time."""
    while time.monotonic() < until and not parts.jobs.engine.leader_service.workers.keys() >= set(peers):
        await asyncio.sleep(MEET_EVERY_S)
