"""Submits jobs from Python to the running peer of this device, which leads them on the mesh; this process only
waits."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from pathlib import Path

from meshwit.client.connection.control_client import ControlClient, NoAnswerError, OtherVersionError, first_peer
from meshwit.client.connection.job_client import ArgumentsRefusedError, OnEvent
from meshwit.client.jobs import job_submission
from meshwit.client.jobs.peer_controllers import newer_than_peer
from meshwit.client.jobs.watched_job import RunningPeers, WatchedJob
from meshwit.client.working_alone import warn_working_alone
from meshwit.codec import Codec
from meshwit.lang.check.job_analysis import names_used
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.program import Program
from meshwit.model.parameters import ParameterError, bind_parameters, named_job
from meshwit.peer.blobs.store import BlobStore, user_folder
from meshwit.peer.control.job_messages import Submit
from meshwit.plugins.discovery import installed
from meshwit.pycall.caller_state.program_state import in_task

_log = logging.getLogger(__name__)
_OPTIONS = ("keep_s", "standbys")
"""Submission fields passed like parameters, unless the job has parameters of those names."""


def start(
    program: Program,
    job: str | None,
    args: Sequence[object],
    params: Mapping[str, object],
    on_event: OnEvent | None = None,
) -> WatchedJob | None:
    """Submit a job to the first running peer of this device; None if no peer can lead it.

    Args:
        program: a program compiled for the installed controllers.
        job: name of the job; by default the first one.
        args: parameter values by position.
        params: parameter values by name.
        on_event: called from another thread with every event.

    Raises:
        ParameterError: a parameter is missing, unknown or wrong, or there is no such job.
        ScriptError: the peer has other controllers than this installation.
        PeerError: the peer refuses the job, or is gone before it answers.
    """
    if in_task():
        return None
    peer = first_peer()
    if peer is None:
        warn_working_alone()
        return None
    asked, codec = _submission(program, job, args, params)
    try:
        return job_submission.start(peer, asked, codec, job_submission.Onlooker(RunningPeers(), _log.warning, on_event))
    except (NoAnswerError, OtherVersionError) as reason:
        _log.info("the local peer of this process runs the job: %s", reason)
        return None
    except ScriptError:
        refusing = peer.runtime
        newer = newer_than_peer(peer.peers(), installed(), names_used(program, asked.job))
        if peer.runtime != refusing:  # it has since restarted
            return start(program, job, args, params, on_event)
        if not newer:
            raise
        _log.warning(
            "the local peer of this process runs the job: the peer of this device started before %s was installed",
            " and ".join(newer),
        )
        return None
    except ArgumentsRefusedError as reason:
        raise ParameterError(reason.message) from None


def plan(
    peer: ControlClient, program: Program, job: str | None, args: Sequence[object], params: Mapping[str, object]
) -> list[str]:
    """A human-readable plan of each peer's share of a job. Raises as `start`."""
    return job_submission.plan(peer, _submission(program, job, args, params)[0])


def _submission(
    program: Program, job: str | None, args: Sequence[object], params: Mapping[str, object]
) -> tuple[Submit, Codec]:
    checked = named_job(program, job)
    named, own = dict(params), {each.name for each in checked.parameters}
    options = {name: named.pop(name) for name in _OPTIONS if name in named and name not in own}
    blobs = BlobStore(user_folder())
    codec = installed().codec(blobs.wire_type())
    arguments = bind_parameters(checked, args, named, program.offer, blobs)
    try:
        return job_submission.submission(program, checked.name, arguments, codec, roots=[Path.cwd()], **options), codec
    except ArgumentsRefusedError as reason:
        raise ParameterError(reason.message) from None
