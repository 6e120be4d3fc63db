"""The overview that `meshwit status` prints. It fits on one screen, however large the mesh is."""

import shutil
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.cli.commands.jobs import job_lines
from meshwit.cli.hosting.up_table import OPEN, format_offers, format_pending_devices
from meshwit.cli.output.columns import format_fields
from meshwit.cli.output.peer_formatting import format_mesh_heading, summarize_peers
from meshwit.cli.output.terminal import is_terminal
from meshwit.client.connection.control_client import find_all
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.local_fallback_notice import format_notices
from meshwit.model.display_text import DEVICES_NAMED_MAX, list_some, one_line
from meshwit.peer.control.views import UNFINISHED, JobView, MeshView, PeerView

JOBS_SHOWN: Final = 8
WARNINGS_SHOWN: Final = 8


def print_overview(home: Path | None, on: str, *, as_json: bool) -> None:
    """Print the mesh as a running peer of this device sees it. Raises CommandError and PeerError."""
    running = [] if on else find_all(home)[0]
    local = running[0] if running else connect_to_peer(home, on)
    peers, jobs = local.client.peers(), local.client.jobs()
    if as_json:
        warnings = list(_list_warnings(local.mesh, peers, jobs))
        print(msgspec.json.encode({"mesh": local.mesh, "peers": peers, "jobs": jobs, "warnings": warnings}).decode())
    else:
        width = shutil.get_terminal_size().columns if is_terminal(sys.stdout) else None
        print("\n".join(format_overview(local.mesh, peers, jobs, width)))


def format_overview(
    mesh: MeshView, peers: Sequence[PeerView], jobs: Sequence[JobView], width: int | None = None
) -> list[str]:
    """Totals and warnings, then a table of jobs with the unfinished ones first."""
    jobs = sorted(jobs, key=lambda job: (job.state not in UNFINISHED, job.state != "running", -job.started))
    states = ", ".join(
        f"{count:,} {sanitize_name(state)}" for state, count in Counter(job.state for job in jobs).items()
    )
    warnings = list(_list_warnings(mesh, peers, jobs))
    if len(warnings) > WARNINGS_SHOWN:
        warnings[WARNINGS_SHOWN:] = [f"and {len(warnings) - WARNINGS_SHOWN:,} more: meshwit status --json"]
    lines = format_fields(
        [
            ("mesh", format_mesh_heading(mesh)),
            (
                "online",
                list_some([sanitize_name(peer.name) for peer in peers if peer.state == "alive"], DEVICES_NAMED_MAX),
            ),
            ("load", summarize_peers(peers)),
            ("jobs", states or "none yet; for scripts to try: meshwit examples"),
            *(("warning", warning) for warning in warnings),
            ("hint", "to add a device: meshwit invite" if len(peers) <= 1 else ""),
        ]
    )
    if jobs:
        lines += ["", *job_lines(jobs[:JOBS_SHOWN], width)]
    if len(jobs) > JOBS_SHOWN:
        lines.append(f"and {len(jobs) - JOBS_SHOWN:,} more: meshwit jobs")
    return lines


def _list_warnings(mesh: MeshView, peers: Sequence[PeerView], jobs: Sequence[JobView]) -> Iterator[str]:
    if mesh.open:
        yield OPEN
    yield from format_notices(mesh.notices)
    if failing := [sanitize_name(peer.name) for peer in peers if peer.failures]:
        yield f"items keep failing on {list_some(failing)}: meshwit peers"
    for job in jobs:
        if job.state in ("held", "interrupted"):
            yield f"{sanitize_name(job.title or job.name)} is {job.state}: meshwit status {sanitize_name(job.id)}"
        elif job.overdue:
            yield f"in {sanitize_name(job.label)}, {one_line(job.overdue, 300)}: meshwit items {sanitize_name(job.id)}"
        elif job.undelivered and not job.is_arriving:
            yield (
                f"{sanitize_name(job.title or job.name)} has undelivered results: "
                f"meshwit status {sanitize_name(job.id)}"
            )
    yield from format_pending_devices(mesh.pending)
    yield from format_offers(mesh.offers)
