"""Peers of one slot on this device, which get jobs and are killed, frozen and started again; and the jobs, followed."""

import contextlib
import functools
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil

from benchmarks.failover.notes import runs_of
from benchmarks.loopback import Peers
from meshwit import events
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.connection.job_client import RemoteJob, attach_job, make_first_message, start_job
from meshwit.codec import Codec
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_messages import Attach, Submit

NAME = "OUTLIVE_PEER"
"""Environment variable with the name of the peer to which a worker process belongs."""
CONTROLLER = f'''"""Work that notes when and where it ran."""

import os
import time

from meshwit.plugins import Controller, Double, Int, String, activity


def note(file, what, item):
    if not file:
        return
    with open(file, "ab", buffering=0) as notes:
        notes.write(f"{{what}} {{item}} {{os.environ['{NAME}']}} {{os.getpid()}} {{time.time():.6f}}\\n".encode())


class Outlive(Controller):
    """Work that notes when and where it ran."""

    @activity
    def Work(self, item: Int, notes: String, seconds: Double) -> Int:
        """Sleeps as long as it would compute; notes it in a file, if there is one."""
        note(notes, "began", item)
        time.sleep(seconds)
        note(notes, "ended", item)
        return 2 * item + 1

    @activity
    def Odd(self, item: Int) -> Int:
        """Next to nothing."""
        return 2 * item + 1

    @activity
    def Text(self, item: Int, length: Int) -> String:
        """A text of that length."""
        return chr(97 + item % 26) * length
'''
WORK = """Job:Main(Int:count, String:notes, Double:seconds)
{
    IntCollection:results = Grid.ForEach(x in Int.Range(0, count)) => Outlive.Work(x, notes, seconds);
}
"""
PATIENCE_S = 60.0
RESULTS = "results"
SETTLE_S = 0.5
"""Time for records to spread after all peers have joined."""


def until(done: Callable[[], Any], what: str, patience_s: float = PATIENCE_S) -> Any:
    """Wait for a condition; `what` names it in the error. Raises TimeoutError."""
    limit = time.monotonic() + patience_s
    while not (found := done()):
        if time.monotonic() > limit:
            raise TimeoutError(f"it never came to this: {what}")
        time.sleep(0.05)
    return found


class Member:
    """One running peer; `started` is the JSON of `meshwit up`."""

    def __init__(self, name: str, started: dict[str, Any], client: ControlClient) -> None:
        self.name = name
        self.log = Path(started["log"])
        self.process = psutil.Process(started["pid"])
        self.client = client

    def workers(self) -> list[psutil.Process]:
        """Its worker processes."""
        with contextlib.suppress(psutil.Error):
            return list(self.process.children(recursive=True))
        return []

    @property
    def alive(self) -> bool:
        with contextlib.suppress(psutil.Error):
            return bool(self.process.status() != psutil.STATUS_ZOMBIE)
        return False

    def freeze(self) -> None:
        """Freeze the peer and its worker processes."""
        for process in [self.process, *self.workers()]:
            with contextlib.suppress(psutil.Error):
                process.suspend()

    def thaw(self) -> None:
        """Let them go on."""
        for process in [*self.workers(), self.process]:
            with contextlib.suppress(psutil.Error):
                process.resume()


def kill(members: Sequence[Member]) -> float:
    """Kill peers with their worker processes, all at once and without notice; returns the time."""
    processes = [process for each in members for process in [each.process, *each.workers()]]
    at = time.time()
    for process in processes:
        with contextlib.suppress(psutil.Error):
            process.kill()
    until(lambda: not any(each.alive for each in members), "the killed peers are gone")
    return at


def end_all(home: Path) -> None:
    """End every process that was started with this home. Raises TimeoutError.

    It includes peers whose start was interrupted before they were noted here. All processes inherit the home in their
    environment.
    """

    def none_left() -> bool:
        left = list(started_with(home))
        for process in left:
            with contextlib.suppress(psutil.Error):
                for relative in [process, *process.children(recursive=True)]:
                    with contextlib.suppress(psutil.Error):
                        relative.kill()
        return not left

    until(none_left, f"nothing runs in {home}")


def started_with(home: Path) -> Iterator[psutil.Process]:
    """Processes that have this home in their environment."""
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error, OSError):
            if process.environ().get("MESHWIT_HOME") == str(home) and process.status() != psutil.STATUS_ZOMBIE:
                yield process


class Followed:
    """A submitted job with its events, as one peer reports them, and their times.

    If the follower is the leader, the connection of the submission is used: on a busy peer a new one would take as long
    as a small job.

    Args:
        leader: peer to which the job is submitted.
        follower: peer that reports its events.
        submission: the job.
    """

    def __init__(self, leader: Member, follower: Member, submission: Submit) -> None:
        self.ended_at = 0.0
        self.events: list[tuple[float, events.JobEvent]] = []
        codec = Codec([])
        self.submitted_at = time.time()
        self._remote: RemoteJob = start_job(leader.client, submission, codec, self._on_event)
        self.id = self._remote.id
        if follower is not leader:
            self._remote.close()
            self._remote = attach_job(follower.client, Attach(job=self.id), codec, self._on_event)

    def _on_event(self, event: events.JobEvent) -> None:
        self.events.append((time.time(), event))

    def outcome(self, within_s: float) -> Outcome:
        """Wait for the outcome. Raises TimeoutError and PeerError."""
        try:
            outcome = self._remote.wait(within_s)
            self.ended_at = time.time()
        finally:
            self._remote.close()
        if outcome is None:
            raise TimeoutError(f"the job has not ended within {within_s:.0f} s")
        return outcome

    @property
    def seconds(self) -> float:
        """Seconds from the submission to the outcome."""
        return self.ended_at - self.submitted_at

    @property
    def own_seconds(self) -> float:
        """Seconds until it was completed, by the job's own clock."""
        return next((event.at for _, event in reversed(self.events) if isinstance(event, events.Completed)), 0.0)

    def is_watched(self) -> bool:
        """True if the start of the Grid step was reported, so that a second report must come from another leader."""
        return any(isinstance(event, events.StepStarted) for _, event in list(self.events))

    def led_again_at(self, since: float) -> float | None:
        """Time of the first event of another leader: the change itself, or a second start of the job or the step."""
        signs = events.LeaderChanged | events.JobStarted | events.StepStarted
        return next((at for at, event in list(self.events) if at > since and isinstance(event, signs)), None)


class Crew:
    """Mesh of peers with one slot each."""

    def __init__(self, count: int, folder: Path) -> None:
        self.folder = folder
        self.names = [f"m{number}" for number in range(count)]
        self.peers = Peers(folder, "Outlive", CONTROLLER)
        self.members: list[Member] = []
        self._jobs = 0

    def whole(self) -> None:
        """Start peers that do not run, and wait until all know all."""
        self.members = [each for each in self.members if each.alive]
        missing = [name for name in self.names if name not in {each.name for each in self.members}]
        if missing and not self.members:
            self.members.append(self._up(missing.pop(0)))  # it founds the mesh that the others join
        with ThreadPoolExecutor(4) as starting:
            self.members += starting.map(self._up, missing)
        self.members.sort(key=lambda each: self.names.index(each.name))
        until(self._all_know_all, "all know all")
        if missing:
            time.sleep(SETTLE_S)

    def _up(self, name: str) -> Member:
        started = self.peers.up(name, **{NAME: name})
        for folder in runtime_file.profile_folders(self.peers.home):
            runtime = runtime_file.read(folder)
            if runtime is not None and runtime.pid == started["pid"]:
                return Member(name, started, ControlClient(folder, runtime))
        raise RuntimeError(f"there is no runtime file of the peer {name} in {self.peers.home}")

    def _all_know_all(self) -> bool:
        with contextlib.suppress(PeerError):
            return all(
                sum(peer.state == "alive" for peer in member.client.peers()) == len(self.names)
                for member in self.members
            )
        return False

    def start(
        self, leader: Member, follower: Member, script: str, arguments: Sequence[object], **more: Any
    ) -> Followed:
        """Submit a job to a peer, and follow it on another; `more` are fields of `Submit`."""
        submission = make_first_message(
            Submit, text=script, filename="outlive.wit", job="Main", arguments=arguments, codec=Codec([]), **more
        )
        return Followed(leader, follower, submission)

    def new_notes(self) -> Path:
        """Path of a new file for the notes of a job."""
        self._jobs += 1
        return self.folder / f"notes.{self._jobs}"

    def warm_up(self, leader: Member, items: int = 20) -> None:
        """Run jobs until every peer works for this leader, and does at least half of an equal share."""
        count = items * len(self.names)
        shares: Counter[str] = Counter()

        def all_work() -> bool:
            notes = self.new_notes()
            shares.clear()
            check(self.start(leader, leader, WORK, [count, str(notes), 0.02]).outcome(PATIENCE_S), count)
            shares.update(run.peer for run in runs_of(notes))
            return all(2 * shares[name] >= items for name in self.names)

        try:
            until(all_work, f"all peers do their share for {leader.name}")
        except TimeoutError as reason:
            raise TimeoutError(f"{reason}; items done: {dict(sorted(shares.items()))}") from None

    def close(self) -> None:
        """End all peers, also those whose start was interrupted."""
        try:
            for member in self.members:
                member.thaw()
            with contextlib.suppress(RuntimeError):
                self.peers.command("down", "--all")
        finally:
            end_all(self.peers.home)

    def logs(self, lines: int = 15) -> str:
        """Last lines of all logs."""
        texts = []
        for file in sorted({each.log for each in self.members}):
            with contextlib.suppress(OSError):
                texts += [f"--- {file}", *file.read_text(errors="replace").splitlines()[-lines:]]
        return "\n".join(texts)

    def views(self, job: str) -> str:
        """View of a job on each peer, as text."""
        texts = []
        for member in self.members:
            if member.alive:
                try:
                    texts += [f"{member.name}: {view}" for view in member.client.jobs() if view.id == job]
                except PeerError as reason:
                    texts.append(f"{member.name}: {reason.message}")
        return "\n".join(texts)


def check(outcome: Outcome, count: int) -> None:
    """Raise RuntimeError unless the job was completed with the right results in the right order."""
    if outcome.state is not JobState.COMPLETED:
        raise RuntimeError(f"the job has {outcome.state}: {str(outcome.error)[:300]}")
    results = list(outcome.variables.get(RESULTS) or [])
    if results != list(odd(count)):
        wrong = [item for item, (had, want) in enumerate(zip(results, odd(count), strict=False)) if had != want]
        raise RuntimeError(f"{len(results)} results of {count}, wrong ones: {len(wrong)}, the first {wrong[:5]}")


@functools.lru_cache(8)
def odd(count: int) -> tuple[int, ...]:
    """Right results of `count` items."""
    return tuple(2 * item + 1 for item in range(count))


@contextmanager
def crew(count: int, keep: Path | None = None) -> Iterator[Crew]:
    """Crew that runs; with `keep` its homes and notes are left in that folder."""
    with contextlib.ExitStack() as stack:
        if keep is None:
            folder = Path(
                stack.enter_context(tempfile.TemporaryDirectory(prefix="outlive-", ignore_cleanup_errors=True))
            )
        else:
            keep.mkdir(parents=True, exist_ok=True)
            folder = Path(tempfile.mkdtemp(prefix="crew-", dir=keep))
        made = Crew(count, folder)
        stack.callback(made.close)
        try:
            made.whole()
            yield made
        except TimeoutError, RuntimeError, PeerError:
            print(made.logs(), file=sys.stderr)
            raise
