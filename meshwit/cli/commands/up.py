"""`meshwit up`: start a peer on this device. The first peer creates the mesh, the next ones join it."""

import importlib
import os
import shlex
import sys
from collections.abc import Callable
from typing import Annotated, Any, Literal

import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.commands.peers import print_table
from meshwit.cli.hosting.up_child import AskingChildPrompt, Child, ChildPrompt
from meshwit.cli.hosting.up_join import PlainPrompt, TerminalPrompt
from meshwit.cli.hosting.up_run import run_peer
from meshwit.cli.hosting.up_screens import JsonScreen, LiveScreen, PlainScreen, Screen
from meshwit.cli.hosting.up_view import advise_on_view
from meshwit.cli.local_peer import Home, report_errors
from meshwit.cli.option_values import read_duration
from meshwit.cli.output.terminal import is_terminal
from meshwit.client import console
from meshwit.client.connection.control_client import RunningPeer
from meshwit.client.device.background_peer import (
    BackgroundPeer,
    await_neighbours,
    start_in_background,
)
from meshwit.client.device.startup_lock import (
    prepare_start,
)
from meshwit.client.device.up_options import (
    PORT_MAX,
    read_environments,
    read_functions,
    read_host,
    read_properties,
    read_public_addresses,
    read_relay_rate,
    read_resources,
)
from meshwit.client.errors import CommandError
from meshwit.client.render.package_setup import set_up_blender
from meshwit.model.sizes import parse_size
from meshwit.peer.control.peer_options import SERVICE_VARIABLE, JoinPrompt, MakePeer, UpOptions
from meshwit.peer.control.runtime_file import home_folder
from meshwit.system.home import explain_new_identity
from meshwit.system.sandbox.policy import SandboxLimits
from meshwit.updates.staging import TRIAL_VARIABLE

app = CommandLine()


EPILOG = """\b
The first device on a network creates the mesh. On the next device the same command
finds the mesh and asks for the code that `meshwit invite` shows on a member. Or a
member admits the device with `meshwit approve`. Each device joins only once.

\b
Ctrl-C stops the peer cleanly, as does `meshwit down` in another terminal.
"""


@app.command(
    epilog=EPILOG,
    headings={
        "Joining": "--invite --peer --mine --person --new --open",
        "Capabilities": "--property --resource --environments",
        "Code from other people": "--sandbox --sandbox-limits --functions --allow-pickle",
        "Network": "--port --public-address --map-port --relay-rate",
        "Output": "--plain --log --json",
    },
)
def up(
    background: Annotated[
        bool, Option("--background", help="Run in the background; this command ends when the peer is up.")
    ] = False,
    name: Annotated[str, Option(metavar="NAME", help="Name of this peer; by default the host name.")] = "",
    slots: Annotated[
        int | None,
        Option(
            min=1,
            max=10_000,
            metavar="N",
            help="Number of concurrent tasks; by default one per core. Remembered.",
        ),
    ] = None,
    property: Annotated[
        list[str] | None,
        Option(metavar="KEY=VALUE", help="Property that jobs can require: site=berlin; remembered, '' for none."),
    ] = None,
    resource: Annotated[
        list[str] | None,
        Option(metavar="NAME=N", help="Resource that tasks take while they run: matlab=2; remembered, '' for none."),
    ] = None,
    functions: Annotated[
        str | None,
        Option(
            metavar="PACKAGES",
            help="Packages whose functions members may call by name: numpy,mypackage; remembered, '' for none.",
        ),
    ] = None,
    sandbox: Annotated[
        bool | None,
        Option(
            "--sandbox/--no-sandbox",
            default_shown=False,
            help="Run other people's programs and Python functions in a sandbox; remembered.",
        ),
    ] = None,
    sandbox_limits: Annotated[
        str | None,
        Option(metavar="LIMITS", help="Per task: memory=2GiB,disk=10GiB,processes=256,time=6h; remembered."),
    ] = None,
    allow_pickle: Annotated[
        bool,
        Option(
            "--allow-pickle",
            help="Run any code from other people's devices, and load their pickles. Off by default.",
        ),
    ] = False,
    peer: Annotated[
        list[str] | None,
        Option(metavar="HOST[:PORT]", help="Address of a member, if none is found automatically."),
    ] = None,
    when: Annotated[
        Literal["always", "idle", "plugged-in", "never"] | None,
        Option(help="When this device works for others; by default always. Remembered."),
    ] = None,
    invite: Annotated[
        str,
        Option(metavar="TOKEN", envvar="MESHWIT_INVITE", help="Join with this token from `meshwit invite --token`."),
    ] = "",
    open: Annotated[bool, Option("--open", help="Admit every device that asks; for trusted networks only.")] = False,
    new: Annotated[bool, Option("--new", help="Create a new mesh even if another one is nearby.")] = False,
    mine: Annotated[
        bool, Option("--mine", help="When joining, give this device the same owner as the one that admits it.")
    ] = False,
    person: Annotated[str, Option(metavar="NAME", help="Your name, if this device has no owner yet.")] = "",
    port: Annotated[
        int,
        Option(
            min=0,
            max=PORT_MAX,
            metavar="N",
            default_shown=False,
            help="Port for other peers; by default the one used before.",
        ),
    ] = 0,
    public_address: Annotated[
        list[str] | None,
        Option(metavar="HOST[:PORT]", help="Address of this device on the internet; remembered, '' for none."),
    ] = None,
    map_port: Annotated[
        bool, Option("--map-port", help="Ask the router, by UPnP, to forward a port while this peer runs.")
    ] = False,
    environments: Annotated[
        str | None,
        Option(metavar="SIZE", help="Limit for Python environments within the cache: 5GB, or off. Remembered."),
    ] = None,
    relay_rate: Annotated[
        float | None,
        Option(
            metavar="MBIT", help="Limit for relaying between members, in Mbit/s: 100 by default, 0 for off. Remembered."
        ),
    ] = None,
    plain: Annotated[bool, Option("--plain", help="Print timestamped lines instead of the live table.")] = False,
    log: Annotated[bool, Option("--log", help="Write those lines to peer.log, and never prompt.")] = False,
    as_json: Annotated[
        bool, Option("--json", help="Print events as JSON lines; with --background one object.")
    ] = False,
    home: Home = None,
    child: Annotated[bool, Option("--child", hidden=True)] = False,
    asks: Annotated[bool, Option("--asks", hidden=True)] = False,
) -> None:
    """Start a peer on this device: join a nearby mesh, or create one."""
    with report_errors(as_json):
        options = UpOptions(
            home=home,
            name=name.strip(),
            slots=slots,
            properties=read_properties(property),
            functions=read_functions(functions),
            allow_pickle=allow_pickle,
            sandbox=sandbox,
            sandbox_limits=None if sandbox_limits is None else _read_limits(sandbox_limits),
            resources=read_resources(resource),
            peers=tuple(read_host(each) for each in peer or ()),
            when=when,
            invite=invite.strip(),
            open=open,
            new=new,
            mine=mine,
            person=person.strip(),
            port=port,
            public_addresses=read_public_addresses(public_address),
            relay_rate=read_relay_rate(relay_rate),
            map_port=map_port,
            environments_bytes=read_environments(environments),
        )
        if background and (plain or log):
            raise CommandError("--background always writes a log: leave out --plain and --log")
        if sandbox and not (child or log):
            found = importlib.import_module("meshwit.peer.exec.dedicated.sandbox").find_sandbox(home_folder(home))
            if not found.tier:
                raise CommandError(f"--sandbox: {found.problem}", "without it, other people's code is refused")
        if child:  # the parent command holds the startup lock
            _run_with_log(options, lambda: None, child=True, asks=asks)
            return
        if notice := explain_new_identity(home_folder(home)):
            console.say(notice)
        is_service = bool(os.environ.pop(SERVICE_VARIABLE, ""))  # tasks must not inherit it
        advise_on_view(home_folder(home), may_ask=not (log or is_service) and _is_interactive(as_json=as_json))
        if TRIAL_VARIABLE not in os.environ:  # a slow download would roll the update back
            set_up_blender()
        with prepare_start(options, unattended=log, is_service=is_service) as end_turn:
            if log:
                _run_with_log(options, end_turn, child=False, asks=asks)
                return
            if not background:
                run_peer(_make(), options, _prompt(as_json=as_json), _screen(plain=plain, as_json=as_json), end_turn)
                return
            started = start_in_background(options, asks=_is_interactive(as_json=as_json))
        _show_started(started, options, as_json=as_json)


def _read_limits(text: str) -> SandboxLimits:
    """Parse the value of `--sandbox-limits`. Raises CommandError."""
    fields: dict[str, tuple[str, Callable[[str], Any]]] = {
        "memory": ("memory_bytes", parse_size),
        "disk": ("disk_bytes", parse_size),
        "processes": ("processes", int),
        "time": ("time_s", lambda value: read_duration(value, "--sandbox-limits", needs_unit=False)),
    }
    given = {}
    for part in filter(str.strip, text.split(",")):
        name, _, value = map(str.strip, part.partition("="))
        try:
            field, parse = fields[name]
            given[field] = parse(value)
            is_valid = 0 < given[field] < 2**62
        except KeyError, ValueError:
            is_valid = False
        if not is_valid:
            hint = "for example, memory=2GiB,disk=10GiB,processes=256,time=6h"
            raise CommandError(f"--sandbox-limits: `{part}` is not a limit above zero", hint)
    return SandboxLimits(**given)


def _run_with_log(options: UpOptions, end_turn: Callable[[], None], *, child: bool, asks: bool) -> None:
    inside = Child(home_folder(options.home), started_by_command=child)

    def ready() -> None:
        end_turn()
        inside.ready()

    run_peer(_make(), options, AskingChildPrompt(inside) if asks else ChildPrompt(inside), PlainScreen(), ready)


def _make() -> MakePeer:
    """Import the peer lazily: it pulls in cryptography, networking and everything else."""
    make: MakePeer = importlib.import_module("meshwit.peer.mesh_peer").MeshPeer
    return make


def _prompt(*, as_json: bool) -> JoinPrompt:
    return TerminalPrompt() if _is_interactive(as_json=as_json) else PlainPrompt()


def _is_interactive(*, as_json: bool) -> bool:
    """True if a user can see and answer prompts."""
    return not as_json and console.is_interactive()


def _screen(*, plain: bool, as_json: bool) -> Screen:
    if as_json:
        return JsonScreen()
    return PlainScreen() if plain or not is_terminal(sys.stderr) else LiveScreen()


def _show_started(started: BackgroundPeer, options: UpOptions, *, as_json: bool) -> None:
    found = await_neighbours(started, options.home)
    if found is not None and options.mine and not found.mesh.me.person:
        console.say("this device has no owner yet. If `meshwit peers` shows none in a minute, run `meshwit mine`")
    if as_json:
        console.show(msgspec.json.encode(_as_json(started, found)).decode())
        return
    elsewhere = f" --home {shlex.quote(str(options.home))}" if options.home else ""
    if found is None:
        console.say(f"the peer waits in the background and joins once it is admitted; its log: {started.log}")
        console.say(f"`meshwit peers{elsewhere}` shows it after that; stop it: meshwit down{elsewhere}")
        return
    print_table(found.mesh, found.client.peers())
    console.say(f"the peer runs in the background; its log: {started.log}; stop it: meshwit down{elsewhere}")


def _as_json(started: BackgroundPeer, found: RunningPeer | None) -> dict[str, object]:
    answer: dict[str, object] = {
        "state": "waiting" if found is None else "ready",
        "pid": started.pid,
        "log": started.log,
    }
    return answer if found is None else {**answer, "mesh": found.mesh, "peers": found.client.peers()}
