"""Watches the load, the addresses and the installed controllers of this device, and publishes changes. Shell."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Iterable, Mapping
from datetime import datetime
from pathlib import Path
from typing import Final

import msgspec

import meshwit
from meshwit.bench.load import DeviceLoad, probe_load
from meshwit.peer.control.views import DeviceLimits
from meshwit.peer.engine import JobEngine
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.benchmark_service import BenchmarkService
from meshwit.peer.mesh.lan.interfaces import (
    Interface,
    current_interfaces,
    forget_local_networks,
    own_hosts,
    reachable_addresses,
)
from meshwit.peer.mesh.lan.network_changes import NetworkChanges
from meshwit.peer.mesh.local_record import OwnMember
from meshwit.peer.mesh.member_contact import MemberContact
from meshwit.peer.mesh.peer_records import LoadProfile
from meshwit.peer.mesh.saved_state import load_state, save_state
from meshwit.peer.monitors.device_alerts import DeviceEvents
from meshwit.peer.people.working_hours import WorkingHours
from meshwit.peer.policy import work_permission
from meshwit.peer.policy.work_permission import When, may_work
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.trust.profile_marks import UNREACHABLE_FILE
from meshwit.plugins.packages import ControllerPackage, advertised_version, package_of
from meshwit.system import SYSTEM

LOOK_EVERY_S: Final = 3.0
"""Load polling interval. Lower costs an idle peer CPU; higher makes the published load staler."""
IDLE_LOOKS_APART: Final = 3
"""That interval is this many times as long on a device without work or limits."""
OWNER_EVERY_S: Final = 0.25
"""Interval for noticing the owner's return, while the device works only because it is idle."""
ADDRESSES_EVERY_S: Final = 1.0
"""Address polling interval. If higher, work stalls longer after the device moves."""

PACKAGES_EVERY_S: Final = 15.0
"""Upgrades are rare, and leaders learn of one at the next step anyway, when it is refused."""
_log = logging.getLogger(__name__)


class DeviceWatch:
    """Polls this device and publishes changes.

    Args:
        when: the owner's setting for when the device may work.
        events: notifies the owner of device problems.
        folder: the profile folder, where a rest period persists across restarts.
    """

    def __init__(
        self,
        contact: MemberContact,
        own: OwnMember,
        engine: JobEngine,
        benchmarks: BenchmarkService,
        when: When,
        events: DeviceEvents,
        folder: Path,
    ) -> None:
        self._contact = contact
        self._own = own
        self._engine = engine
        self._benchmarks = benchmarks
        self._when = when
        self._events = events
        self._folder = folder
        self._rests_until = load_state(folder).rests_until
        self._limits = DeviceLimits()
        self._is_resting = self._is_draining = self._is_out_of_service = False

    def apply(self, limits: DeviceLimits) -> None:
        """Put the owner's limits into force."""
        before, self._limits = self._limits, limits
        self._when = self._benchmarks.when = limits.when or self._when
        self._rests_until = self._rests_until if limits.rests_until is None else limits.rests_until
        saved = msgspec.structs.replace(load_state(self._folder), when=self._when, rests_until=self._rests_until)
        save_state(self._folder, saved)
        self._own.change(when=self._when)
        self._engine.services.worker_service.limit_memory(limits.memory_bytes or 0)
        self.limit(self._own.profile.slots if limits.cores == before.cores else limits.cores or self._engine.workers)

    def rest(self, seconds: float) -> str:
        """Stop working for other devices for this long; 0 resumes. Returns a message."""
        self._rests_until = time.time() + seconds if seconds else 0.0
        state = msgspec.structs.replace(load_state(self._folder), rests_until=self._rests_until)
        lasts = "" if save_state(self._folder, state) else "; a restart forgets it, since its disk cannot be written"
        self._check_load(probe_load())
        otherwise = "is still drained: see `meshwit drain`" if self._is_out_of_service else "works for others again"
        return f"this device {self._own_rest() or otherwise}{lasts}"

    def drain(self) -> None:
        """Take no more work from others, because the peer will restart."""
        self._is_draining = True
        self._check_load(probe_load())

    def set_out_of_service(self, is_out: bool) -> None:
        """Apply `meshwit drain`."""
        if is_out != self._is_out_of_service:
            self._is_out_of_service = is_out
            self._check_load(probe_load())

    def limit(self, slots: int) -> str:
        """Limit concurrent tasks until the peer stops. Returns a message."""
        given = self._engine.limit(slots)
        self._own.change(slots=given)
        self._contact.publish(peer_records.MEMBER, peer_records.encode(self._own.profile))
        self._check_load(probe_load())
        return f"this device works on {given} {'task' if given == 1 else 'tasks'} at a time"

    def _own_rest(self) -> str:
        """The reason why the device rests, if its owner wants it for some time."""
        if time.time() >= self._rests_until:
            return ""
        ends = time.localtime(self._rests_until)
        today = ends[:3] == time.localtime()[:3]
        return f"is reserved for its owner until {time.strftime('%H:%M' if today else '%Y-%m-%d %H:%M', ends)}"

    async def run(self) -> None:
        """Watch until cancelled."""
        await asyncio.gather(self._watch_load(), self._watch_addresses())

    async def _watch_load(self) -> None:
        packages = self._engine.registry.packages
        compared_at = time.monotonic()
        while True:
            self._check_load(await asyncio.to_thread(probe_load))  # each system call waits for busy threads
            self._check_members()
            await self._events.check_disks()
            await self._sleep_until_next_check()
            if time.monotonic() < compared_at + PACKAGES_EVERY_S:
                continue
            compared_at = time.monotonic()
            if refresh_packages(self._own, packages):
                self._contact.publish(peer_records.MEMBER, peer_records.encode(self._own.profile))

    async def _sleep_until_next_check(self) -> None:
        """Sleep, but not past the owner's return or the turn of a minute, at which working hours may end."""
        if not self._needs_close_watch():
            was_busy = self._engine.services.busy_jobs
            for _ in range(IDLE_LOOKS_APART):
                await next_tick(LOOK_EVERY_S)
                if was_busy or self._engine.services.busy_jobs or self._needs_close_watch():
                    break
            return
        due = time.monotonic() + min(LOOK_EVERY_S, 60.01 - time.time() % 60)
        while self._when == "idle" and not self._is_resting and time.monotonic() + OWNER_EVERY_S < due:
            await asyncio.sleep(OWNER_EVERY_S)
            if (await asyncio.to_thread(SYSTEM.input_idle_s) or 0.0) < work_permission.IDLE_AFTER_S:
                return
        await asyncio.sleep(due - time.monotonic())

    def _needs_close_watch(self) -> bool:
        """Whether something depends on the next look although this device has no work."""
        has_limits = self._when != "always" or self._limits.hours or self._is_resting
        return bool(has_limits or self._benchmarks.has_requests or self._contact.unlinked())

    async def _watch_addresses(self) -> None:
        """Watch addresses, and close links from those that disappear."""
        before = own_hosts()
        with contextlib.closing(NetworkChanges()) as changes:
            while True:
                await next_tick(ADDRESSES_EVERY_S)
                self._events.check_sleep()
                if not changes.poll():
                    continue
                interfaces = await asyncio.to_thread(current_interfaces)
                forget_local_networks()
                self._events.check_network(interfaces)
                if refresh_addresses(self._own, interfaces):
                    self._contact.publish(peer_records.MEMBER, peer_records.encode(self._own.profile))
                if (hosts := own_hosts()) != before and hosts:
                    before = hosts
                    self._contact.moved(hosts)

    def _check_members(self) -> None:
        self._events.check_clocks(self._contact.clocks())
        unlinked, marker = self._contact.unlinked(), self._folder / UNREACHABLE_FILE
        self._events.check_connections(unlinked, self._own.profile.port)
        with contextlib.suppress(OSError):
            marker.touch(0o600) if unlinked else marker.unlink(missing_ok=True)

    def _check_load(self, load: DeviceLoad) -> None:
        hours = self._limits.hours or "always"
        off_hours = "" if datetime.now() in WorkingHours(hours) else f"is outside its working hours ({hours})"
        own_rest = "is being updated" if self._is_draining else self._own_rest() or off_hours
        estimate = load
        if not load.load_known:  # at least do not measure beside this peer's own tasks
            running = self._own.profile.slots - self._engine.services.free_slots
            estimate = msgspec.structs.replace(load, busy_cores=running)
        self._benchmarks.update_load(None if own_rest else estimate)
        for_owner = own_rest or may_work(self._when, load)
        resting = "is drained" if self._is_out_of_service else for_owner
        self._is_resting = bool(resting)
        self._engine.rest(bool(resting), finishes=not for_owner)
        is_in_use = self._when == "idle" and load.idle_s is not None and may_work("idle", load)
        if off_hours or is_in_use:
            self._engine.services.worker_service.give_way()
        found = LoadProfile(
            free_slots=0 if resting else self._engine.services.free_slots,
            busy_cores=round(load.busy_cores, 1),
            memory_free=load.memory_available,
            battery=load.battery,
            plugged_in=load.plugged_in,
            temperature_c=load.temperature_c,
            jobs=self._engine.services.busy_jobs,
            resting=resting,
            clock=time.time(),
            load_known=load.load_known,
            has_full_disk=self._events.has_full_disk,
        )
        self._contact.publish_load(found, asyncio.get_running_loop().time())


def refresh_addresses(own: OwnMember, interfaces: Iterable[Interface]) -> bool:
    """Update the addresses in this peer's member record; True if they changed."""
    hosts = tuple(reachable_addresses(interfaces))
    if hosts == own.profile.addresses:
        return False
    own.change(addresses=hosts)
    return True


def refresh_packages(own: OwnMember, packages: Mapping[str, ControllerPackage]) -> bool:
    """Record controllers replaced since loading in this peer's member record; True if it changed."""
    advertised = {name: advertised_version(package) for name, package in packages.items() if name != meshwit.__name__}
    before = own.profile.controllers
    controllers = {reference: advertised.get(package_of(reference), version) for reference, version in before.items()}
    if controllers == before:
        return False
    own.change(controllers=controllers)
    for reference, version in controllers.items():
        if version != before[reference]:
            _log.warning("the controller %s %s: %s", reference, before[reference], version)
    return True
