"""Sends the folder of a detached or scheduled map ahead, with the files that it names."""

import contextlib
import glob
import os
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from meshwit.client.connection.control_client import ControlClient
from meshwit.client.console import log_warning
from meshwit.client.delivery.folder_sending import (
    add_folder,
    describe_folder,
    has_own_standby,
)
from meshwit.client.delivery.sending_ahead import await_standby
from meshwit.client.file_view_offer import list_eligible
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.delivery import DeliveryTerms
from meshwit.model.job_options import JobOptions
from meshwit.named_paths.python_values import is_input, is_outside, list_spellings
from meshwit.named_paths.shell_syntax import quote
from meshwit.peer.delivery.messages import SendingView
from meshwit.peer.delivery.named_programs import find_software
from meshwit.peer.delivery.stored_callers import MapFiles
from meshwit.pycall.interpreters.command_lines import PythonScript
from meshwit.workspace.ahead.manifest import FolderManifest, load_manifest
from meshwit.workspace.ahead.outside_inputs import matches_outside_input
from meshwit.workspace.entries import EntryKind, StoredContent
from meshwit.workspace.folder_listing import Audience, FolderListing

FIRST_CALL_S: Final = 20.0
"""How long a caller waits for a first call to end, not counting the time in which its files are being sent."""


def expand_inputs(patterns: Iterable[str | os.PathLike[str]]) -> list[str]:
    """Return the paths that the argument `inputs` names. Raises TypeError and ValueError."""
    if isinstance(patterns, str | bytes | os.PathLike):
        raise TypeError("the inputs are a list, not a single string or path")
    paths = []
    for pattern in map(os.path.expanduser, patterns):
        if not (found := [pattern] if os.path.exists(pattern) else glob.glob(pattern, recursive=True)):
            raise ValueError(f"no file matches the input `{pattern}`")
        paths += found
    return paths


def is_named_input(path: str) -> bool:
    """Whether a string in a function names an input. A word may match a subfolder by chance, and cost gigabytes."""
    return os.path.isfile(path) or matches_outside_input([glob.escape(path)], Path.cwd())


def add_map_software(terms: DeliveryTerms, modules: set[str]) -> DeliveryTerms:
    """Add this Python to the terms, with the modules that it has imported and the programs that its main file names."""
    main_file = getattr(sys.modules["__main__"], "__file__", None)
    scripts = [PythonScript(main_file)] if main_file else []
    software = find_software([quote(sys.executable)], Path.cwd(), os.environ, scripts=scripts)
    return replace(terms, programs=software.programs, modules=sorted(modules.union(software.modules)))


def add_map_folder(
    terms: DeliveryTerms, inputs: set[str], mentioned: set[str], options: JobOptions, peer: ControlClient
) -> tuple[DeliveryTerms, MapFiles | None]:
    """Return the terms that send the current folder, if a device can take it. Raises as `add_folder`.

    Args:
        inputs: the files and folders to send in any case.
        mentioned: all paths that the map names.
    """
    if not (options.is_unattended and has_own_standby(peer)):
        return terms, None
    eligible = list_eligible(options.requires, peer.peers())
    if not any(member.own and not member.me for member in eligible):
        return replace(terms, obstacle="no other device of yours meets its requirement"), None
    names = sorted(_list_names(inputs))
    # Calls may turn out to need the folder itself, where their changes are not recorded.
    manifest = replace(describe_folder(Path.cwd(), map(glob.escape, names)), has_unknown_outputs=True)
    terms = add_folder(terms, manifest, options, peer, log_warning, needs_folder=False)
    if terms.starts_at_home:  # calls that use no files need not wait
        obstacle = "the files of the job before it arrive only here, so calls that use files wait"
        return replace(terms, starts_at_home=False, obstacle=obstacle), None
    assert terms.manifest is not None
    omitted = _list_omitted(load_manifest(StoredContent(*terms.manifest), BlobStore(user_folder())))
    return terms, MapFiles(
        outside=os.fsencode(min(filter(is_outside, (*mentioned, *names)), default="")),
        omitted={os.path.splitext(path)[1]: path for path in omitted},
        runs_at_home=any(member.me for member in eligible),
    )


def await_protection(peer: ControlClient, job: str, *, is_scheduled: bool) -> None:
    """Wait for the first calls of a map and for their files to be sent, and say whether this device is needed."""
    await_standby(peer, job, log_warning, first_run_s=0 if is_scheduled else FIRST_CALL_S)
    if is_scheduled and peer.call(f"jobs/{job}/sending", SendingView).stored:
        log_warning("if this device is off at the start, calls get at most the files of this folder, as they are now")


def _list_names(inputs: Iterable[str]) -> set[str]:
    """Return the inputs, the targets of links in their folders, and the contents of the folders outside the map's."""
    is_ignored = FolderListing(Path.cwd(), Audience.OWNER).is_ignored
    names, listed = set[str](), set[str]()
    waiting = [(path, True) for path in inputs]
    while waiting:
        path, is_named = waiting.pop()
        spellings = set(map(os.fsdecode, list_spellings(path, os.getcwd())))
        if is_named:
            names |= spellings
        if not os.path.isdir(path) or (real := os.path.realpath(path)) in listed:
            continue
        listed.add(real)
        is_inside = Path(real).is_relative_to(Path.cwd())
        with contextlib.suppress(OSError), os.scandir(os.path.relpath(real) if is_inside else real) as entries:
            for entry in entries:
                name = Path(entry).as_posix() + ("/" if entry.is_dir() else "")
                if is_inside and (entry.name.startswith(".") or is_ignored(name)):
                    continue
                is_added = is_input(entry.path) if entry.is_symlink() else not is_inside
                if is_added or entry.is_dir(follow_symlinks=False):
                    waiting.append((entry.path, is_added))
    return names


def _list_omitted(manifest: FolderManifest) -> Iterator[bytes]:
    """Yield what was left out for its size, rather than for being hidden, ignored or a virtual environment."""
    is_ignored = FolderListing(Path.cwd(), Audience.OWNER).is_ignored
    for path, entry in manifest.entries.items():
        if entry.kind is EntryKind.OMITTED and b"/." not in b"/" + path:
            name = os.fsdecode(path) + ("" if entry.is_file else "/")
            if not (is_ignored(name) or os.path.exists(os.path.join(name, "pyvenv.cfg"))):
                yield path
