"""A laptop and its owner's other devices, with the means to disturb a job at a chosen point."""

import contextlib
import itertools
import time

import psutil

from meshwit.client.connection.control_client import ControlClient
from meshwit.peer.control import runtime_file
from tests.mesh.devices import wait_for, wait_until_all_know
from tests.programs.hosts import Shell

OPTIONS = ("--slots", "1")
TOMORROW = '--at "$(date -d +1day "+%F %T")"'
ENDED = ("completed", "failed", "cancelled")


class LaptopMesh:
    """`make_shell` gives a shell on the laptop, in a new folder of that name."""

    def __init__(self, devices, make_shell):
        self.devices, self.laptop, self.box = devices, devices[0], devices[-1]
        self._make_shell, self._numbers = make_shell, itertools.count()

    def shell(self):
        """A new folder on the laptop. Whatever an earlier test has left is cleared away first."""
        self.switch_on()
        for job in self.laptop.get("jobs"):
            if job["state"] not in ENDED:
                self.laptop.run("cancel", job["id"])
        return self._make_shell(f"case{next(self._numbers)}")

    def shell_on_box(self):
        return Shell(self.box.user_home, self.box)

    def switch_off(self, *devices):
        """As in a power cut: the peer and all that it has started."""
        for device in devices or [self.laptop]:
            children = psutil.Process(device.peer.pid).children(recursive=True)
            device.kill()
            for child in children:
                with contextlib.suppress(psutil.Error):
                    child.kill()

    def switch_on(self):
        for device in self.devices:
            if device.peer is None:
                device.up(*OPTIONS)
        wait_until_all_know(self.devices)
        wait_for(lambda: all(peer["own"] or peer["me"] for peer in self.laptop.get("peers")), "one owner")

    @contextlib.contextmanager
    def client(self, device):
        with device.host.entered():
            yield ControlClient(*next(iter(runtime_file.list_running(device.home))))

    def wait(self, job, is_reached, device=None):
        """The job's view, once it meets a condition."""
        device, seen = device or self.laptop, [None]

        def look():
            time.sleep(0.15)
            seen[0] = view = device.job(job)
            return view if view and is_reached(view) else None

        try:
            return wait_for(look, f"job {job}", *self.devices, patience_s=120)
        except AssertionError as error:
            raise AssertionError(f"{seen[0]}: {error}") from None

    def wait_for_state(self, job, state, device=None):
        view = self.wait(job, lambda view: view["state"] in (state, *ENDED), device)
        assert view["state"] == state, (device or self.laptop).run("logs", job).stdout
        return view

    def wait_for_delivery(self, job):
        """Without any command that could do the delivering."""
        view = self.wait(job, lambda view: view["state"] in ENDED and not view["is_arriving"])
        assert view["state"] == "completed" and not view["undelivered"], f"{view} {self.laptop.run('logs', job).stdout}"

    def start_protected(self, shell, line):
        """Start an attached script, and return its id and its command once that reports the job as protected."""
        command, messages = shell.start(f"exec {line}"), [""]
        while not messages[-1].startswith("protected:"):
            messages.append(command.stderr.readline())
            assert messages[-1], "".join(messages)
        [view] = (job for job in self.laptop.get("jobs") if job["state"] == "running")
        return view["id"], command

    def start_midway(self, shell, line):
        """Submit a job, and return its id and the command's messages while only some of its items are done."""
        earlier = {job["id"] for job in self.laptop.get("jobs")}
        submitting = shell.start(line)

        def find():
            assert not submitting.poll(), submitting.communicate()
            new = (job for job in self.laptop.get("jobs") if job["id"] not in earlier and not job["program"])
            return next((job["id"] for job in new if job["done"]), None)

        job = wait_for(find, "a first result", *self.devices, patience_s=180)
        with self.client(self.laptop) as client:
            client.pause_job(job)
        submitted = shell.finish(submitting)
        assert submitted.stdout.strip() == job
        with self.client(self.laptop) as client:
            client.resume_job(job)
        time.sleep(0.5)  # for the standbys to learn that it is no longer paused
        assert self.laptop.job(job)["state"] == "running"
        return job, submitted.stderr
