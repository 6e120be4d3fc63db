"""Notify the owner when a job finishes or is held, by command, desktop notification or HTTP request.

Pending notifications are stored locally in an owner-only file and survive peer restarts. The job may be led
anywhere.
"""

import asyncio
import contextlib
import logging
import os
import shutil
import tempfile
import time
from collections.abc import Container, Coroutine
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.files.atomic_write import write_private
from meshwit.peer.control.api import JobsApi, PeerError
from meshwit.peer.control.views import JobView
from meshwit.peer.control.webhooks import is_webhook, parse_url, post_message
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import read_start

_log = logging.getLogger(__name__)

FILE_NAME: Final = "on_end.json"
FILE_BYTES_MAX: Final = 4 * 1024 * 1024
WAITING_MAX: Final = 1_000
RESUMABLE_MAX: Final = 100
"""Jobs that finished with failures, kept to notify again if they are resumed here."""
LOOK_EVERY_S: Final = 1.0
FORGET_S: Final = 366 * 86_400.0
ERROR_BYTES_MAX: Final = 400
NOTIFY: Final = "notify"
OVER: Final = ("completed", "failed", "cancelled")
NOTIFIED_STATES: Final = (*OVER, "held")
_APPLE: Final = "on run texts\ndisplay notification (item 2 of texts) with title (item 1 of texts)\nend run"


class PendingNotification(msgspec.Struct, kw_only=True):
    """A pending notification.

    Attributes:
        tell: a command, an http URL, or `notify`.
        since: when it was requested, in Unix time.
        told: the last state reported.
        folder: where a command runs; the home folder if missing or not given.
        runs: of a repeating job, those of its `JobView.runs` that have got a notification of their own.
    """

    job: str
    tell: str
    since: float
    told: str = ""
    folder: str = ""
    runs: list[str] = []

    @property
    def is_open(self) -> bool:
        """False after the job's end, until it is resumed."""
        return self.told not in OVER


class JobNotifier:
    """Polls every second while notifications are pending. Start and close it on the running loop.

    Args:
        jobs: this peer's jobs.
        folder: its profile folder.
    """

    def __init__(self, jobs: JobsApi, folder: Path) -> None:
        self._jobs = jobs
        self._folder = folder
        self._awaited: list[PendingNotification] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._looking: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Resume notifications requested before the last stop."""
        with contextlib.suppress(OSError, ValueError):
            text = read_start(self._folder / FILE_NAME, FILE_BYTES_MAX)
            self._awaited = msgspec.json.decode(text, type=list[PendingNotification])
        self._poll()

    async def close(self) -> None:
        """Stop polling."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def add(self, job: str, tell: str, folder: str = "") -> None:
        """Notify when a job finishes; a command runs in the folder. Raises PeerError."""
        check_target(tell)
        if sum(each.is_open for each in self._awaited) >= WAITING_MAX:
            raise PeerError(f"{WAITING_MAX} jobs already have a pending notification")
        ended = [each for each in self._awaited if not each.is_open][-RESUMABLE_MAX:]
        self._awaited = [*ended, *(each for each in self._awaited if each.is_open)]
        self._awaited.append(PendingNotification(job=job, tell=tell, since=time.time(), folder=folder))
        self._save()
        self._poll()

    def resumed(self, job: str) -> None:
        """Also notify when a resumed job finishes."""
        for notification in self._awaited:
            if notification.job == job and not notification.is_open:
                notification.told = ""
                self._save()
        self._poll()

    def _save(self) -> None:
        try:
            write_private(self._folder / FILE_NAME, msgspec.json.encode(self._awaited))
        except OSError as reason:
            _log.warning("cannot store pending job notifications: %s", reason)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _poll(self) -> None:
        if any(each.is_open for each in self._awaited) and (self._looking is None or self._looking.done()):
            self._looking = self._spawn(self._follow())

    async def _follow(self) -> None:
        while waiting := [each for each in self._awaited if each.is_open]:
            known = {job.id: job for job in await self._jobs.jobs()}
            changed = False
            for notification in waiting:
                found = known.get(notification.job) or next(
                    (one for one in await self._jobs.jobs(notification.job)), None
                )
                if found is not None and found.runs:
                    changed |= self._add_runs(notification, found, known)
                if found is not None and (found.is_arriving or _continues_here(found)):
                    continue
                if found is not None and found.state in NOTIFIED_STATES and found.state != notification.told:
                    notification.told = found.state
                    changed = True
                    self._spawn(send_notification(notification.tell, found, notification.folder))
                may_resume = notification.told == "failed" or (
                    notification.told == "completed" and found is not None and found.failed
                )
                if not (notification.is_open or may_resume) or time.time() > notification.since + FORGET_S:
                    self._awaited.remove(notification)
                    changed = True
            if changed:
                self._save()
            await asyncio.sleep(LOOK_EVERY_S)

    def _add_runs(self, schedule: PendingNotification, view: JobView, known: Container[str]) -> bool:
        """Follow the new runs of a repeating job, each of which has its own id. Returns whether there are any."""
        started = [run for run in view.runs if run in known or run in schedule.runs or run == view.runs[-1]]
        new = [run for run in started if run not in schedule.runs]
        if new:
            schedule.runs, schedule.since = started, time.time()
            self._awaited += [msgspec.structs.replace(schedule, job=run, told="", runs=[]) for run in new]
        return bool(new)


def _continues_here(job: JobView) -> bool:
    """Whether a job is only held for its submitter, which is the device that notifies."""
    return job.state == "held" and bool(job.kind) and not job.to_decide


def check_target(target: str) -> None:
    """Raise PeerError if the end of a job cannot be reported in this way."""
    if target == NOTIFY and notification_command("", "") is None:
        raise PeerError("this device has no program that shows notifications", "specify a command instead")
    if is_webhook(target):
        try:
            parse_url(target)
        except ValueError as error:
            raise PeerError(f"invalid webhook: {error}", "percent-encode special characters: / is %2F") from None


async def send_notification(how: str, job: JobView, folder: str = "") -> None:
    """Report a job's outcome; a command runs in the folder. Failures are logged."""
    took = f"{job.elapsed_s:.0f} s"
    text = (
        f"{job.label} is held: {job.held_question}" if job.state == "held" else f"{job.label} {job.state} after {took}"
    )
    if job.failed and job.state == "completed":
        text += f"; {job.failed:,} {'item was' if job.failed == 1 else 'items were'} skipped"
    facts = {"id": job.id, "name": job.name, "state": job.state, "file": job.file, "text": text}
    try:
        if is_webhook(how):
            await post_message(how, facts)
        elif how == NOTIFY:
            await _run(notification_command("meshwit", text) or [], {})
        else:
            await _run(
                how, {f"MESHWIT_JOB_{name.upper()}": fact.replace("\0", "") for name, fact in facts.items()}, folder
            )
    except (OSError, ValueError) as reason:
        _log.warning("cannot send the notification for job %s: %s", job.id, reason)


def notification_command(title: str, text: str) -> list[str] | None:
    """The command that shows a notification on this device; None if there is none."""
    if SYSTEM.name == "macos":
        return ["osascript", "-e", _APPLE, title, text]
    return ["notify-send", "--", title, text] if shutil.which("notify-send") else None


async def _run(command: str | list[str], facts: dict[str, str], folder: str = "") -> None:
    """Run a command, in a shell if it is a string. Raises OSError with its last error line on failure."""
    options: dict[str, Any] = dict.fromkeys(("stdin", "stdout"), asyncio.subprocess.DEVNULL)
    options |= {"env": os.environ | facts, "cwd": folder if folder and Path(folder).is_dir() else Path.home()}
    with tempfile.TemporaryFile() as errors:  # no pipe: a program that the command leaves running would keep it open
        if isinstance(command, str):
            process = await asyncio.create_subprocess_shell(command, stderr=errors, **options)
        else:
            process = await asyncio.create_subprocess_exec(*command, stderr=errors, **options)
        if code := await process.wait():
            errors.seek(max(0, errors.seek(0, os.SEEK_END) - ERROR_BYTES_MAX))
            last = errors.read(ERROR_BYTES_MAX).decode(errors="replace").strip().splitlines()[-1:]
            raise OSError(": ".join([f"the command has failed with exit code {code}", *last]))
