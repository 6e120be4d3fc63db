"""Device and mesh commands for Python: `meshwit.control.rest(3600)`.

Each function mirrors the command of the same name, without prompting. It raises `PeerError` where the command would
fail, such as when it needs a local peer and none is running. Returned strings are human-readable.
"""

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from datetime import date
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from meshwit.client import console, session
from meshwit.client.device import leaving, local_peer, new_controller
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.job_placement import plan_on_mesh, python_request
from meshwit.client.mesh import MeshJob, attach, no_peer_error, resolve_job, running_peer
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.offer import Activity
from meshwit.lang.syntax.formatter import format_source
from meshwit.lazy import lazy_module
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import (
    DeviceLimits,
    DeviceLimitsView,
    Finding,
    InviteKind,
    InviteView,
    MeshEvent,
    MeshView,
    PeerView,
    PersonChange,
    PersonView,
    QueueView,
    RoleName,
    UsageField,
    UsageQuery,
    UsageRow,
    When,
)
from meshwit.plugins.discovery import installed

if TYPE_CHECKING:
    import click

    from meshwit.client.device import controller_install
    from meshwit.client.render import addon_install
else:
    click = lazy_module("click")
    controller_install = lazy_module("meshwit.client.device.controller_install")
    addon_install = lazy_module("meshwit.client.render.addon_install")


def up(*options: str) -> str:
    """Start this device's peer in the background, with CLI options: `up("--name", "desk")`.

    The returned message says if the peer still awaits approval.
    """
    return _run_command("up", "--background", *options)


def down() -> str:
    """Stop the peer of this device, and wait until it is gone; it stays a member."""
    return _capture_output(local_peer.stop_peers)


def state() -> MeshView:
    """The mesh as this device sees it, with the devices that wait to join."""
    return running_peer().mesh()


def events(after: int | None = None) -> Iterator[MeshEvent]:
    """Yield new mesh events, plus retained ones `after` a number, until the peer stops."""
    found = running_peer().events(after)
    next(found, None)  # the first heartbeat: no event after it is missed
    return (each for each in found if each is not None)


def doctor() -> list[Finding]:
    """Reasons that keep devices from seeing each other or from working."""
    return running_peer().doctor()


def metrics() -> str:
    """Mesh and job metrics in the Prometheus text format."""
    return running_peer().metrics()


def bench() -> PeerView:
    """Measure this device now."""
    return running_peer().bench()


def rest(seconds: float = 3600.0) -> str:
    """Stop working for other devices for this long; 0 resumes. Raises ValueError if negative."""
    if not seconds >= 0:
        raise ValueError("seconds must not be negative")
    return running_peer().rest(seconds)


def limit(slots: int) -> str:
    """Limit the number of concurrent tasks. Raises ValueError if below 1."""
    if slots < 1:
        raise ValueError("slots must be at least 1; `rest` gives none to others")
    return running_peer().limit(slots)


def device(
    name: str = "",
    *,
    hours: str | None = None,
    cores: int | None = None,
    memory_bytes: int | None = None,
    when: When | None = None,
    rest_s: float | None = None,
) -> DeviceLimitsView:
    """Get or change the limits of one of your devices, by default this one. `"always"` and 0 lift a limit."""
    rests_until = rest_s and time.time() + rest_s
    limits = DeviceLimits(hours=hours, cores=cores, memory_bytes=memory_bytes, when=when, rests_until=rests_until)
    return running_peer().limit_device(name, limits)


def invite(
    kind: InviteKind = "code", hours: float = 24.0, *, mine: bool = False, role: RoleName | None = None
) -> InviteView:
    """Create a join code or token; set `mine` for your own devices."""
    return running_peer().invite(kind, hours, mine=mine, role=role)


def approve(name: str, *, mine: bool = False, role: RoleName | None = None) -> str:
    """Admit a device that waits to join; `mine` if it is yours."""
    return running_peer().approve(name, mine=mine, role=role)


def people() -> list[PersonView]:
    """The people of the mesh, with their roles and devices."""
    return running_peer().people()


def set_person(
    name: str, *, role: RoleName | None = None, weight: float | None = None, slots: int | None = None
) -> str:
    """Set a person's role, the weight of their share, or their slot limit (0 for none)."""
    return running_peer().change_person(PersonChange(name, role, weight, slots))


def remove_person(name: str) -> str:
    """Remove a person and all their devices permanently."""
    return running_peer().remove_person(name)


def mine(name: str = "", *, end: bool = False) -> str:
    """Mark a member as yours. `end` clears its owner, or this device's if no name is given."""
    return running_peer().mine(name, end=end)


def expel(name: str) -> str:
    """Remove a member permanently."""
    return running_peer().expel(name)


def forget(name: str) -> str:
    """Remove a peer that is gone from the list."""
    return running_peer().forget(name)


def leave() -> str:
    """Leave the mesh permanently."""
    return _capture_output(lambda: console.say(str(leaving.leave_mesh(lambda question: None))))


def plan(script: str | Path | CompiledScript, *args: object, job: str | None = None, **params: object) -> list[str]:
    """How peers would share a job, as in `meshwit run --plan`. Arguments and errors as for `submit`."""
    lines = plan_on_mesh(python_request(session.load_program(script), job, args, params))
    if lines is None:
        raise no_peer_error()
    return lines


def resume(job: str, *, again: bool | None = None, items: Iterable[int] | None = None) -> MeshJob:
    """Resume a job by id or name; for a finished job, recompute what failed.

    Args:
        again: rerun items that may already have run; if False, count them as failed.
        items: of a finished job, the positions of the items to compute again, from 0.
    """
    peer = running_peer()
    return attach(peer.resume_job(resolve_job(job, peer).id, again, items))


def queue() -> QueueView:
    """Each person's unfinished jobs in the order in which they run, with their reasons for waiting."""
    return running_peer().queue()


def usage(*by: UsageField, since: date | None = None, until: date | None = None) -> list[UsageRow]:
    """Device hours, grouped by any of `person` (the default), `job`, `day` and `device`."""
    return running_peer().usage(UsageQuery(by or ("person",), since, until))


def install(package: str | Path) -> str:
    """Install a controller package (folder or wheel) on this device and all your others."""
    return _capture_output(lambda: controller_install.install_package(Path(package)))


def service(what: Literal["install", "remove", "status", "print"], *options: str) -> str:
    """Manage the start of the peer at login; `install` and `print` take the options of `up`."""
    return _run_command("service", what, *(("--", *options) if options else ()))


def dashboard(*options: str) -> str:
    """Return the dashboard URL; with `"--share", "NAME"`, a link for someone else."""
    return _run_command("dashboard", "--print", *options)


def render(file: str | Path, *options: str) -> str:
    """Render a Blender scene, with options of the command: `render("shot.blend", "--frames", "1-50")`."""
    return _run_command("render", *options, "--", str(file))


def blender() -> str:
    """Add the add-on to every Blender installation on this device."""
    return _capture_output(addon_install.install_addon)


def new(name: str, folder: str | Path = ".") -> Path:
    """Create a package with a controller of this name; returns its folder."""
    with _as_peer_error():
        return new_controller.create_controller(name, Path(folder))


def activities() -> dict[str, Activity]:
    """The activities that scripts can use here, by each of their names."""
    return dict(installed().offer.activities)


def fmt(text: str) -> str:
    """Format a script in the standard layout. Raises ScriptError."""
    return format_source(text, "<script>")


@contextlib.contextmanager
def _as_peer_error() -> Iterator[console.CapturedOutput]:
    """Capture the output of a block, and convert a CommandError to a PeerError that includes its messages."""
    with console.capture() as output:
        try:
            yield output
        except CommandError as error:
            raise PeerError(f"{output.messages.getvalue()}{error.message}\n{error.hint}".strip()) from None
        except OSError as error:
            raise PeerError(f"{output.messages.getvalue()}{error}") from error


def _capture_output(action: Callable[[], object]) -> str:
    with _as_peer_error() as output:
        action()
    return (output.results.getvalue() + output.messages.getvalue()).strip()


def _run_command(name: str, *words: str) -> str:
    """Call a command's function in this process. Only the command can parse options that are given as strings."""
    command = lazy_module(f"meshwit.cli.commands.{name}").app.build()

    def call() -> None:
        try:
            if "--help" in words:
                console.show(command.get_help(click.Context(command, info_name=f"meshwit {name}")))
                return
            with command.make_context(f"meshwit {name}", list(words)) as context:
                command.invoke(context)
        except click.ClickException as error:
            raise CommandError(error.format_message()) from None
        except click.exceptions.Exit as ended:
            if ended.exit_code == ExitCode.CANCELLED:
                raise KeyboardInterrupt from None
            if ended.exit_code:
                raise CommandError(f"`meshwit {name}` failed") from None

    return _capture_output(call)
