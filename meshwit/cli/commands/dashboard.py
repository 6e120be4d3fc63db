"""`meshwit dashboard`: open the dashboard for the mesh and its jobs."""

import json
import webbrowser
from textwrap import wrap
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.terminal import count_text, is_terminal, sanitize
from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.errors import CommandError
from meshwit.lazy import lazy_module
from meshwit.peer.control.views import May
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import segno
else:
    segno = lazy_module("segno")

app = CommandLine()

# Spellings of `--may`, mapped to the values used in the API and on disk.
_ACCESS_LEVELS: Final[dict[str, May]] = {
    "view": "look",
    "submit": "steer",
    "all": "all",
    "look": "look",
    "steer": "steer",
}
_MAY: Final = {
    "look": "can view",
    "steer": "can submit, view and manage their own jobs",
    "all": "can manage all jobs and devices",
}
_WARNING: Final = """\
Whoever has this link can use it, in the networks that this device is in, until you revoke it.
The browser warns once that it does not know this device: choose "advanced", then "continue". The certificate that it
shows has the SHA-256 fingerprint
  {mark}"""


@app.command()
def dashboard(
    show: Annotated[bool, Option("--print", help="Print the URL without opening a browser.")] = False,
    behind: Annotated[
        str, Option(metavar="URL", help="The URL at which a proxy such as JupyterHub serves the dashboard.")
    ] = "",
    share: Annotated[str, Option(metavar="NAME", help="Create a link for someone to open on another device.")] = "",
    may: Annotated[
        str,
        Option(
            metavar="WHAT",
            help="With --share: view; submit, to also run their own jobs; or all, to also manage the mesh.",
        ),
    ] = "view",
    unshare: Annotated[
        str, Option(metavar="NAME", help="Revoke someone's link, and cancel the jobs started with it.")
    ] = "",
    shares: Annotated[bool, Option("--shares", help="List who has a link.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Open the dashboard in a browser to monitor and control devices and jobs.

    The URL works once, within a minute, on this device. A shared link is valid until revoked.
    """
    with report_errors(as_json):
        client = connect_to_peer(home, on).client
        if share or unshare or shares:
            _manage_shares(client, share, may, unshare, as_json=as_json)
            return
        address = client.dashboard_url(behind)
    if as_json:
        console.show(json.dumps({"address": address}))
    elif show or behind or not SYSTEM.has_screen() or not webbrowser.open(address):
        console.show(address)
        where = "" if behind else ", in a browser on this device"
        console.say(f"open it within a minute{where}; it works once")


def _manage_shares(client: ControlClient, share: str, may: str, unshare: str, *, as_json: bool) -> None:
    """Create, revoke or list shared links."""
    if unshare:
        client.unshare_page(unshare)
        console.say(f"the link of {sanitize(unshare)} is revoked, and any unfinished jobs of it are cancelled")
    if share:
        if may not in _ACCESS_LEVELS:
            raise CommandError(f"--may is one of view, submit, all, not {may}")
        earlier = next((each.may for each in client.page_shares() if each.name == share), None)
        link = client.share_page(share, _ACCESS_LEVELS[may])
        if earlier is not None:
            jobs = "" if earlier == link.may else ", and any unfinished jobs of it are cancelled"
            console.say(f"the earlier link of {sanitize(share)} is revoked{jobs}")
        if as_json:
            console.show(msgspec.json.encode(link).decode())
            return
        console.show(link.address)
        if is_terminal(console.stdout()):
            segno.make(link.address, error="l").terminal(compact=True)
        console.say(_WARNING.format(mark="\n  ".join(wrap(link.fingerprint, 48))))
        return
    found = client.page_shares()
    if as_json:
        console.show(msgspec.json.encode(found).decode())
        return
    for shared_link in found:
        started = f", started {count_text(shared_link.jobs, 'job')}" if shared_link.jobs else ""
        console.show(f"{sanitize(shared_link.name)}: {_MAY[shared_link.may]}{started}")
    if not found:
        console.say("nobody else has a link to the page")
