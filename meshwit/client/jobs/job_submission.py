"""Submits jobs to a running peer of this device: followed, detached, or only planned; and follows jobs again.

The command line and the Python client both use it. They choose the peer, bind the parameters and decide what happens
without a peer. The request is a `Submit`, made by `make_submission`.
"""

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from meshwit.client.connection import job_client
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.jobs.watched_job import FindClient, WatchedJob
from meshwit.codec import Codec, CodecError
from meshwit.lang.compiled_script import CompiledScript
from meshwit.peer.control.job_messages import Attach, Plan, Submit


class Onlooker(msgspec.Struct, frozen=True):
    """The callbacks for a followed job, and the way to find it again.

    Attributes:
        find_client: returns peers that may know the job, once the peer that reported it is gone.
        say: notifies the user of that search.
        on_event: see `RemoteJob`, as `on_not_done`.
    """

    find_client: FindClient
    say: Callable[[str], None]
    on_event: job_client.OnEvent | None = None
    on_not_done: job_client.OnNotDone | None = None


def make_submission(script: CompiledScript, job: str, arguments: Sequence[object], codec: Codec, **more: Any) -> Submit:
    """The request for a job of a script. `arguments` are bound already; `more` goes to `make_first_message`.

    Raises:
        ArgumentsRefusedError: an argument cannot be encoded.
    """
    try:
        return job_client.make_first_message(
            Submit, text=script.text, filename=script.filename, job=job, arguments=arguments, codec=codec, **more
        )
    except CodecError as reason:
        raise job_client.ArgumentsRefusedError(str(reason)) from None


def start(client: ControlClient, asked: Submit, codec: Codec, onlooker: Onlooker) -> WatchedJob:
    """Submit the job to that peer and follow it wherever it goes. Raises what `start_job` raises."""
    started = job_client.start_job(client, asked, codec, onlooker.on_event, onlooker.on_not_done)
    if started.notice:
        onlooker.say(started.notice)
    return _follow(started, asked, codec, onlooker)


def submit_detached(
    client: ControlClient, asked: Submit, codec: Codec, say: Callable[[str], None] = lambda _: None
) -> str:
    """Submit the job to that peer without following it, and return its id. Raises what `start_job` raises."""
    with job_client.start_job(client, asked, codec) as started:
        if started.notice:
            say(started.notice)
        return started.id


def plan(client: ControlClient, asked: Submit) -> list[str]:
    """Each peer's share of the job, as human-readable lines. Raises as `start_job`."""
    return job_client.plan_job(client, Plan(**{name: getattr(asked, name) for name in Plan.__struct_fields__}))


def attach(
    client: ControlClient,
    job: str,
    codec: Codec,
    onlooker: Onlooker,
    only: list[str] | None = None,
    after: int | None = None,
    *,
    brief: bool = False,
) -> WatchedJob:
    """Follow a job of the mesh by its id, through that peer first. Raises what `attach_job` raises.

    Args:
        after, brief: see `Attach`.
    """
    asked = Attach(job=job, only=only, after=after, brief=brief)
    return _follow(_attach(client, asked, codec, onlooker), asked, codec, onlooker)


def _attach(client: ControlClient, asked: Attach, codec: Codec, onlooker: Onlooker) -> job_client.RemoteJob:
    return job_client.attach_job(client, asked, codec, onlooker.on_event, onlooker.on_not_done)


def _follow(job: job_client.RemoteJob, first: Submit | Attach, codec: Codec, onlooker: Onlooker) -> WatchedJob:
    latest = job

    def reattach(client: ControlClient) -> job_client.RemoteJob:
        nonlocal latest
        asked = Attach(job=job.id, only=first.only, after=latest.last_event or None, brief=first.brief)
        latest = _attach(client, asked, codec, onlooker)
        return latest

    return WatchedJob(job, reattach, onlooker.find_client, onlooker.say)
