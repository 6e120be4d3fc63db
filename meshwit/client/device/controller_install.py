"""Install a controller package on all of the user's devices."""

import contextlib
import io
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient, first_peer
from meshwit.client.device.blocking_jobs import has_build
from meshwit.client.device.install_hold import holding_jobs, survey
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.environments.caller import package_folders
from meshwit.environments.descriptions import BUILDS_ENVIRONMENTS
from meshwit.environments.inventory import inventory_of
from meshwit.environments.recipes import missing_wheels
from meshwit.environments.repacking import write_wheel
from meshwit.model.display_text import sanitize
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.jobs.installation.messages import PackageReport
from meshwit.plugins.builds import find_editable
from meshwit.plugins.packages import GROUP, ControllerPackage, installed_packages, package_of
from meshwit.plugins.wheels import (
    InstallError,
    build_wheel,
    controllers_in,
    install_wheel,
    packages_in,
    requirements_of,
    verify_wheel,
)

OFFERED_BYTES_MAX: Final = 200 * 10**6
"""Larger dependencies are left to the index, since the others pass through memory."""
INSTALLED_WITHIN_S: Final = 300.0
STARTED: Final = "peer.started"
"""The capability holding a peer's start time."""
READY_WITHIN_S: Final = 30.0
"""Time allowed for peers to restart. Busy peers restart later."""


def install_package(package: Path, *, wait: bool = False) -> None:
    """Build, test and install a folder or wheel, and wait for peers to load it.

    Raises CommandError, also if jobs use the installed version, unless told to `wait` for them.
    """
    if not package.exists():
        raise CommandError(f"there is no {package}", "pass the folder created by `meshwit new controller`")
    console.say(f"building and testing {package}; that may need the package index")
    with tempfile.TemporaryDirectory() as folder:
        try:
            wheel = build_wheel(package, Path(folder))
            if not controllers_in(wheel):
                raise CommandError(f"{package} has no controllers", "see docs/guides/controllers.md")
            if (client := first_peer()) is None:
                _install_here(wheel, packages_in(wheel))
                console.say("installed on this device; no peer is running here, so other devices were not asked")
            else:
                _install_on_mesh(client, wheel, wait=wait)
        except InstallError as reason:
            raise CommandError(f"{package} cannot be installed: {reason}", code=ExitCode.FAILED) from None
        except PeerError as error:
            raise CommandError(error.message, error.hint, code=ExitCode.FAILED) from None
    for script in sorted(package.glob("*.wit"))[:1]:
        console.say(f"next: meshwit run {script}")


def _install_on_mesh(client: ControlClient, wheel: Path, *, wait: bool) -> None:
    new = packages_in(wheel)
    with holding_jobs(client, new, wait=wait) as devices:
        verify_wheel(wheel)  # only now, since it upgrades the dependencies
        lacking = _install_remotely(wheel, [one for one in devices if not one.me])
        is_replaced_here = any(one.me for one in devices) and _install_here(wheel, new)
        replaced = [one for one in devices if one.name not in lacking and (is_replaced_here or not one.me)]
        _await_restarts(client, replaced)
    if wait:  # without the hold, since what keeps a device busy may itself be waiting to start a job
        _await_restarts(client, replaced, awaits_busy=True)
    lacking += find_unready_peers(client, replaced, controllers_in(wheel), new)
    known = client.peers()
    if away := [sanitize_name(one.name) for one in known if one.own and one.state != "alive"]:
        console.say(f"offline: {', '.join(away)}; run this again when they are back")
    if others := [sanitize_name(one.name) for one in known if one.state == "alive" and not (one.own or one.me)]:
        console.say(f"skipped, since they are not yours: {', '.join(others)}")
    if lacking:
        raise CommandError(f"not ready on {', '.join(map(sanitize_name, lacking))}", code=ExitCode.FAILED)


def _install_here(wheel: Path, new: Mapping[str, ControllerPackage]) -> bool:
    """Install a wheel on this device; False if an editable installation stays, since it has the same contents."""
    package = next(iter(new.values()))
    if (editable := find_editable(package.distribution)) is not None:
        points = editable.entry_points.select(group=GROUP)
        builds = {name: (each.version, each.build) for name, each in installed_packages(points).items()}
        is_same = builds == {name: (each.version, each.build) for name, each in new.items()}
        if is_same and {each.value for each in points} == set(controllers_in(wheel)):
            console.say("this device keeps its editable installation")
            return False
        console.say("this replaces the editable installation here, which differs: to edit, repeat `pip install -e`")
    install_wheel(wheel.name, wheel.read_bytes())
    return True


def _install_remotely(wheel: Path, devices: list[PeerView]) -> list[str]:
    """Install a wheel on other devices; report failures and return those devices' names."""
    failed: list[str] = []
    if not devices:
        return failed
    console.say(f"installing on {', '.join(sanitize_name(one.name) for one in devices)}")
    with Executor() as executor:
        asked = []
        for device in devices:
            quote = "'" if '"' in device.name else '"'
            there = executor.options(requires=f"peer == {quote}{device.name}{quote}")
            offered = _dependencies(wheel, there) if BUILDS_ENVIRONMENTS in device.capabilities else {}
            asked.append((device.name, there.submit(install_wheel, wheel.name, wheel.read_bytes(), offered)))
        for name, future in asked:
            try:
                future.result(INSTALLED_WITHIN_S)
            except Exception as reason:  # any installer or transport error
                failed.append(name)
                console.say(f"{sanitize_name(name)}: {sanitize(str(reason)) or type(reason).__name__}")
        if failed:
            executor.cancel()
    return failed


def _dependencies(wheel: Path, there: Executor) -> dict[str, bytes]:
    """This device's copies of the dependencies that another device lacks, as wheels by file name."""
    inventory, wheels = inventory_of(package_folders()), {}
    pins = [
        each for each in inventory.pin_packages((), requirements_of(wheel), {}).pins if each.size <= OFFERED_BYTES_MAX
    ]
    with contextlib.suppress(Exception):  # any transport or file error: the device still has its index
        for name, file in there.submit(missing_wheels, pins).result(INSTALLED_WITHIN_S).items() if pins else ():
            write_wheel(inventory.packages[name], content := io.BytesIO())
            wheels[file] = content.getvalue()
    return wheels


def _await_restarts(client: ControlClient, replaced: list[PeerView], *, awaits_busy: bool = False) -> None:
    """Wait briefly for peers to load what was installed on them, and on request for as long as they are busy."""
    until = time.monotonic() + READY_WITHIN_S
    awaited: set[str] = set()
    while time.monotonic() < until:
        present = {one.id: one for one in _list_linked(client)}
        if not (late := _list_unrestarted(replaced, present)):
            return
        if awaits_busy and (busy := {one.name for one in late if _is_restart_deferred(present.get(one.id))}):
            for name in sorted(busy - awaited):
                console.say(f"waiting until {sanitize_name(name)} is idle")
            awaited |= busy
            until = time.monotonic() + READY_WITHIN_S
        time.sleep(0.2)


def _list_unrestarted(replaced: list[PeerView], present: Mapping[str, PeerView]) -> list[PeerView]:
    return [one for one in replaced if not _has_restarted(one, present.get(one.id, one))]


def find_unready_peers(
    client: ControlClient, replaced: list[PeerView], controllers: list[str], new: Mapping[str, ControllerPackage]
) -> list[str]:
    """Report where each controller is ready. Returns the names of peers that need intervention, after saying why."""
    present = {one.id: one for one in _list_linked(client)}
    late = _list_unrestarted(replaced, present)
    pending = {one.id for one in late if not (one.id in present and has_build(present[one.id], new))}
    asked = {one.id for one in replaced}
    loaded = [one for one in present.values() if one.id not in pending and (one.id in asked or _is_own_with(one, new))]
    lacking = _report_loaded(loaded, controllers, new, survey(client, new))
    for one in (each for each in replaced if each.id in pending):
        if one.id not in present:
            why = "has not come back: look at its `meshwit up`"
        elif one.capabilities.get("os") == "windows":
            why = "has a peer that does not use it yet: restart it"
        else:
            console.say(f"{sanitize_name(one.name)} is busy: its peer will restart when idle")
            continue
        lacking.append(one.name)
        console.say(f"{sanitize_name(one.name)} {why}")
    return lacking


def _report_loaded(
    peers: list[PeerView],
    controllers: list[str],
    new: Mapping[str, ControllerPackage],
    reports: Mapping[str, PackageReport],
) -> list[str]:
    """Say where each controller is ready, and why not elsewhere. Returns the names of peers that cannot load one."""
    by_devices: dict[str, list[str]] = {}
    broken: dict[str, None] = {}
    notes = []
    version = next(iter(new.values())).version
    for reference in controllers:
        name, ready = reference.rpartition(":")[2], []
        for peer in peers:
            device, report = sanitize_name(peer.name), reports.get(peer.id)
            modules = _find_controller(report.missing_modules, reference) if report else None
            if _find_controller(peer.controllers, reference) == version:
                ready.append(device)
            elif modules is None:
                why = "see `meshwit activities` there" if report else "it lacks a program or a module"
                notes.append(f"{device} cannot load {name}: {why}")
                broken[peer.name] = None
            else:
                lacks = f"the module {' and '.join(map(sanitize, modules))}" if modules else "a program that it needs"
                notes.append(f"{device} can submit jobs with {name}, but not run it: it lacks {lacks}")
        by_devices.setdefault(", ".join(sorted(ready)), []).append(name)
    for devices, names in by_devices.items():
        console.show(f"{', '.join(names)} {version} is ready on {devices or 'no device yet'}")
    for note in notes:
        console.say(note)
    return list(broken)


def _find_controller[T](by_reference: Mapping[str, T], wanted: str) -> T | None:
    """The value for a controller with the package and class name of an entry point, whose module may only import it."""
    key = package_of(wanted), wanted.rpartition(":")[2]
    return next(
        (value for each, value in by_reference.items() if (package_of(each), each.rpartition(":")[2]) == key), None
    )


def _is_restart_deferred(peer: PeerView | None) -> bool:
    return peer is not None and peer.jobs > 0 and peer.capabilities.get("os") != "windows"


def _is_own_with(peer: PeerView, new: Mapping[str, ControllerPackage]) -> bool:
    return (peer.own or peer.me) and has_build(peer, new)


def _has_restarted(before: PeerView, now: PeerView) -> bool:
    """True if a peer has restarted."""
    return now.capabilities.get(STARTED) != before.capabilities.get(STARTED)


def _list_linked(client: ControlClient) -> list[PeerView]:
    """The live peers that can get tasks from here; none while the local peer restarts."""
    try:
        return [one for one in client.peers() if one.state == "alive" and (one.me or one.route)]
    except PeerError:
        return []
