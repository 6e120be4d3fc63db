"""Find the devices on which a package can be replaced without breaking a job, and keep new jobs from starting."""

import contextlib
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.device.blocking_jobs import describe_blocking, list_dependent_jobs, plan_installation
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.jobs.installation.messages import HOLD_S, ROUTE, DependentJob, PackageQuery, PackageReport
from meshwit.plugins.packages import ControllerPackage

LOOK_EVERY_S: Final = 2.0
"""Interval for asking whether jobs have ended. Each time costs two requests to every link."""
_RENEW_EVERY_S: Final = HOLD_S / 6


def survey(client: ControlClient, packages: Iterable[str], hold: bool | None = None) -> dict[str, PackageReport]:
    """The reports of the peers, by id. Raises PeerError."""
    body = msgspec.to_builtins(PackageQuery(list(packages), hold))
    return client.retry_on_restart(lambda: client.call(ROUTE, dict[str, PackageReport], body))


@contextlib.contextmanager
def holding_jobs(
    client: ControlClient, new: Mapping[str, ControllerPackage], *, wait: bool
) -> Iterator[list[PeerView]]:
    """Yield the devices on which to install. During the block, the owner's devices start no job with these packages.

    Raises CommandError if jobs need the installed packages, unless told to `wait` for them.
    """
    shown: set[str] = set()
    while True:
        _, blocking = _plan(client, new, None)  # a hold would delay other jobs for nothing
        if not blocking:
            with _holding(client, new):
                devices, blocking = _plan(client, new, True)
                if not blocking:
                    yield devices
                    return
        lines, name = list(describe_blocking(blocking)), next(iter(new.values())).distribution
        if not wait:
            for line in (f"these jobs need the installed {name}:", *(f"  {each}" for each in lines)):
                console.say(line)
            hint = "add --wait to install when they have ended, or end them: meshwit cancel JOB"
            raise CommandError("nothing was installed", hint, code=ExitCode.FAILED)
        for line in (each for each in lines if each not in shown):
            console.say(f"waiting for {line}")
        shown.update(lines)
        time.sleep(LOOK_EVERY_S)


def _plan(
    client: ControlClient, new: Mapping[str, ControllerPackage], hold: bool | None
) -> tuple[list[PeerView], list[DependentJob]]:
    reports, peers = survey(client, new, hold), client.peers()
    devices = [one for one in peers if one.state == "alive" and (one.own or one.me)]
    return plan_installation(new, devices, list_dependent_jobs(reports, peers, client.jobs()))


@contextlib.contextmanager
def _holding(client: ControlClient, packages: Iterable[str]) -> Iterator[None]:
    """Renew the hold during the block, and then end it. Where that fails, it expires."""
    ended = threading.Event()

    def renew() -> None:
        while not ended.wait(_RENEW_EVERY_S):
            with contextlib.suppress(PeerError):
                survey(client, packages, True)

    renewing = threading.Thread(target=renew, name="meshwit-install-hold", daemon=True)
    renewing.start()
    try:
        yield
    finally:
        ended.set()
        renewing.join()
        with contextlib.suppress(PeerError):
            survey(client, packages, False)
