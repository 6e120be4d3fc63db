"""The submitter's side of sending a job ahead."""

import time
from collections.abc import Callable
from typing import Final

import msgspec

from meshwit.blob import size_text
from meshwit.client.connection.control_client import ControlClient
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.display_text import sanitize
from meshwit.peer.control.views import UNFINISHED
from meshwit.peer.delivery.messages import SendingView
from meshwit.peer.delivery.readiness import describe_protection

POLL_S: Final = 0.2
REPORT_EVERY_S: Final = 3.0
STALLED_S: Final = 60.0
"""The command returns if no byte has arrived for this long. Sending continues in the background."""
SOFTWARE_S: Final = 300.0
"""The command returns if its software takes longer. Sending continues in the background."""
REASONS_SHOWN: Final = 3
KEEP_ON: Final = "keep this device on until the job ends"


def store_details(details: object) -> tuple[str, int]:
    """The value for `DeliveryTerms.details`. Raises OSError."""
    blob = BlobStore(user_folder()).put(msgspec.msgpack.encode(details))
    return blob.hash, blob.size


def await_standby(peer: ControlClient, job: str, say: Callable[[str], None], *, first_run_s: float = 0) -> list[str]:
    """Report progress until another device can continue a job, or none will. Returns the names of those that can.

    Args:
        first_run_s: how long to wait for a run that shows what the job uses, not counting the time of sending.
    """
    reported_at = moved_at = time.monotonic()
    most = 0
    while not (view := peer.call(f"jobs/{job}/sending", SendingView)).stored and view.receiving:
        name, received = max(view.receiving.items(), key=lambda pair: pair[1])
        if (now := time.monotonic()) - moved_at > STALLED_S:
            say(f"the inputs are still being sent: keep this device on until `meshwit status {job}` names another")
            return []
        if received > most:
            most, moved_at = received, now
        if now - reported_at > REPORT_EVERY_S:
            reported_at = now
            say(sanitize(f"sending the inputs to {name}: {size_text(most)} of {size_text(view.total_bytes)}"))
        time.sleep(POLL_S)
    view = _await_software(peer, job, say, view, first_run_s) if first_run_s else view
    if view.stored and view.obstacle:
        advice = f"keep this device on until `meshwit status {job}` calls it protected" if view.awaits_run else KEEP_ON
        say(sanitize(f"the job is stored on {', '.join(view.stored)} too, but {view.obstacle}: {advice}"))
        return []
    if view.stored:
        say(sanitize(describe_protection(", ".join(view.stored), "this device", view.caveat)))
    elif not view.is_over:
        reasons = "; ".join(f"{name}: {reason}" for name, reason in sorted(view.refused.items())[:REASONS_SHOWN])
        say(sanitize(f"no other device can continue the job{reasons and f' ({reasons})'}: {KEEP_ON}"))
    elif not (states := {listed.state for listed in peer.jobs_like(job)}).isdisjoint(UNFINISHED):
        say(f"another device took over the job before all of it was sent: {KEEP_ON}")
    elif "failed" in states:
        say(f"the job has failed already; for the reason: meshwit result {job}")
    else:
        say(f"the job has already ended on this device: meshwit status {job}")
    return view.stored


def _await_software(
    peer: ControlClient, job: str, say: Callable[[str], None], view: SendingView, first_run_s: float
) -> SendingView:
    began = active_at = time.monotonic()
    is_reported = False
    while view.stored and (view.awaits_software or view.awaits_run):
        if (now := time.monotonic()) - active_at > first_run_s or now - began > SOFTWARE_S:
            break
        if view.is_sending_software:
            active_at = now
            if now - began > REPORT_EVERY_S and not is_reported:
                say(sanitize(f"sending the job's programs and packages to {', '.join(view.stored)}"))
                is_reported = True
        time.sleep(POLL_S)
        view = peer.call(f"jobs/{job}/sending", SendingView)
    return view
