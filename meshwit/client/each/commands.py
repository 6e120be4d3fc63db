"""From the user's words to the command of a job, for the command line and for Python."""

import glob
import os
import re
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path

from meshwit.client.connection.activity_notice import first_running
from meshwit.client.connection.peer_files import keep_if_same_files, require_same_files
from meshwit.client.device.in_process_peer import ensure_peer
from meshwit.client.each.expansion.windows_paths import keep_backslashes, with_slashes
from meshwit.client.each.inputs import Record
from meshwit.client.each.python_commands.calls import find_python_calls
from meshwit.client.each.run_streams import Placement, RunStreams
from meshwit.client.local_fallback_notice import is_in_task, warn_unusable_members
from meshwit.lazy import lazy_module
from meshwit.model.display_text import one_line
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.named_paths.shell_syntax import quote
from meshwit.programs.run_preparation import CommandOptions
from meshwit.programs.templates import FieldSyntax, Template
from meshwit.workspace.folder_listing import FolderListing
from meshwit.workspace.paths import display_path

_control_client = lazy_module("meshwit.client.connection.control_client")
_python_offer = lazy_module("meshwit.client.each.python_commands.offer")


def join_command(
    words: Sequence[str],
    names: Sequence[str],
    marker: str = "{}",
    *,
    quoted: bool = False,
    appends: bool = True,
    syntax: FieldSyntax | None = None,
) -> str:
    """Join the words. If it `appends`, a command without a replacement string gets the values at its end."""
    # A computed field can span words, and must stay as it is. No argument has a NUL, so that can mark its place.
    fields: list[str] = []
    if syntax and words:
        joined = "\0 ".join(words)
        fields = [field.replace("\0", "") for field in re.findall(syntax.pattern, joined)]
        words = re.sub(syntax.pattern, "{\0}", joined).split("\0 ")
    if os.sep == "\\":
        words = [with_slashes(word) if quoted else keep_backslashes(word) for word in words]
    text = " ".join(quote(word) if quoted and word not in (marker, "{\0}") else word for word in words)
    for field in fields:
        text = text.replace("{\0}", field, 1)
    lacks_values = appends and not Template(text, names, marker, syntax=syntax).has_fields
    return f"{text} {marker}".lstrip() if lacks_values else text


def make_portable(record: Record) -> Record:
    """Write the paths among the values with `/`, which every system accepts."""
    return (
        record if os.sep == "/" else [each.replace(os.sep, "/") if os.path.lexists(each) else each for each in record]
    )


def open_job_streams(
    command: str,
    options: CommandOptions,
    placement: Placement,
    warn: Callable[[str], None],
    *,
    here: bool,
    kind: str = "each",
) -> RunStreams:
    """Check what all runs need, and find the peer that leads them. Raises ValueError, OSError and PeerError.

    `kind` begins the job's name. A build, whose runs have no common `command`, passes its whole command line there.
    """
    FolderListing(Path.cwd())
    if options.live and placement.duplicates:
        raise ValueError("--live cannot be combined with --duplicates, since both attempts would write the same files")
    for path in options.include:
        if not (os.path.lexists(path) or any(glob.iglob(path, recursive=True))):
            raise ValueError(f"there is no file or folder {path} to send")
    peer = None
    if not (here or is_in_task()):
        peer = (_control_client.first_peer() if first_running() else None) or ensure_peer(warn)
    queue = placement.queue
    if peer and (placement.requires or (queue and (queue.is_unattended or queue.borrow or queue.on_end))):
        require_same_files(peer.runtime, options.local_paths)
    peer = keep_if_same_files(peer, warn, options.local_paths)
    if peer:
        warn_unusable_members(peer.folder, peer.mesh, warn)
    needs = CommandNeeds(command, Path.cwd(), os.environ)
    calls = find_python_calls(needs)
    if calls and peer:
        is_final, requires = not options.allows_repeats, placement.requires
        placement = placement._replace(
            python=cache(lambda: _python_offer.PythonOffer(calls, requires, is_final=is_final))
        )
    name = one_line(display_path(os.fsencode(f"{kind} {command}")), 60)
    placement = placement._replace(
        program=needs.program, local_paths=options.local_paths, has_live_paths=bool(options.live)
    )
    streams = RunStreams(peer, name, placement, warn, command or kind)
    if calls and (streams.may_be_copied or streams.home_obstacle):
        streams.folder.interpreters = {call.spelled: call.absolute for call in calls if call.absolute}
    return streams
