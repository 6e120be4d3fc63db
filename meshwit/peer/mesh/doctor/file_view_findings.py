"""What `meshwit doctor` says about file views: whether this device can mount one, and which others cannot."""

from collections.abc import Mapping, Sequence
from typing import Literal

from meshwit.lazy import lazy_module
from meshwit.peer.control.api import Finding, PeerView
from meshwit.workspace.file_view.availability import FILE_VIEW, OBSTACLE, UNGUARDED
from meshwit.workspace.file_view.view_or_copy import explain_copying

_launching = lazy_module("meshwit.system.mounting.launcher_client")
_remedies = lazy_module("meshwit.system.mounting.remedies")


def diagnose_views(capabilities: Mapping[str, object], peers: Sequence[PeerView]) -> list[Finding]:
    """The findings for a device with these capabilities. There are none on a system without views."""
    if FILE_VIEW not in capabilities:
        return []
    if obstacle := str(capabilities.get(OBSTACLE, "")):
        what = "tasks on this device use copies of their folder instead of a file view"
        state: Literal["ok", "warn"] = "warn" if obstacle == _launching.APPARMOR else "ok"
        findings = [Finding(state=state, what=what, why=obstacle, do=_remedies.find_remedy(obstacle).describe())]
    else:
        findings = [Finding(state="ok", what="tasks on this device see their caller's files through a file view")]
    reasons: dict[str, list[str]] = {}
    others = [peer for peer in peers if peer.own and not peer.me and peer.state == "alive"]
    for peer in others:
        reasons.setdefault(explain_copying(peer.capabilities, capabilities.get("arch")), []).append(peer.name)
    for reason, names in reasons.items():
        means = "copies" if reason else "a file view"
        findings.append(Finding(state="ok", what=f"this device's jobs use {means} on {', '.join(names)}", why=reason))
    devices = {"this device": capabilities} | {peer.name: peer.capabilities for peer in others}
    return findings + [
        _describe_unguarded(name, str(has[UNGUARDED])) for name, has in devices.items() if UNGUARDED in has
    ]


def _describe_unguarded(device: str, reason: str) -> Finding:
    remedy = "run jobs that need a service on their caller's localhost with `--requires home`"
    if reason == _launching.LISTENER_TAKEN:
        remedy += "; on WSL, you can set networkingMode=nat in .wslconfig instead"
    what = f"a task that connects to localhost on {device} is not returned to its caller"
    return Finding(state="warn", what=what, why=reason, do=remedy)
