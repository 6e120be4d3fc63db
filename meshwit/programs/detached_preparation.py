"""Runs whose caller is away. They get the files of a stand-in, and every device counts as another one."""

import os
from collections.abc import Mapping, Sequence
from functools import cached_property

import msgspec
from msgspec.structs import replace

from meshwit.blob import BlobSource
from meshwit.files.received_files import UnsentPathError
from meshwit.named_paths.classifier import PathClassifier
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.programs.messages import RunReply
from meshwit.programs.portability.differing_tools import CallerTools
from meshwit.programs.run_preparation import CallerFolder, CommandOptions
from meshwit.workspace.ahead.manifest import CallerTraits
from meshwit.workspace.ahead.relocation import move_changes, move_observations
from meshwit.workspace.ahead.stand_in import StandIn, is_system_path
from meshwit.workspace.entries import Entries
from meshwit.workspace.file_view.queries import CallerProfile
from meshwit.workspace.folder_listing import Audience
from meshwit.workspace.observations import ViewFault, ViewFaultKind
from meshwit.workspace.path_kinds import NO_ROOTS, PathRoots
from meshwit.workspace.paths import display_path


class AwayFolder(CallerFolder):
    """Prepares runs as the submitter's device would. `prepare` also raises UnsentPathError."""

    def __init__(self, stand_in: StandIn, store: BlobSource, environment: Mapping[str, str]) -> None:
        super().__init__(stand_in.folder, store, environment, Audience.OWNER)
        self._stand_in, self._unsent = stand_in, stand_in.unsent
        self.has_cache = self.copies_outside = False
        programs = {name.removesuffix(b".exe") for name in stand_in.traits.caller_programs.split(b"/")}
        self.system = CallerTools(stand_in.traits.system, lambda name: os.fsencode(name) in programs)

    @cached_property
    def traits(self) -> CallerTraits:
        """The traits that the submitter has sent."""
        return self._stand_in.traits

    @cached_property
    def roots(self) -> PathRoots:
        """The roots that the submitter has sent, within the stand-in."""
        profile = self._stand_in.profile
        sent = msgspec.msgpack.decode(profile, type=CallerProfile).roots if profile else None
        return (sent or NO_ROOTS).move_below(self._stand_in.root)

    def _list_named(self, needs: CommandNeeds) -> list[bytes]:
        return [self._stand_in.root + path if path.startswith(b"/") else path for path in super()._list_named(needs)]

    def may_send(self, paths: Sequence[bytes]) -> bool:
        """See `CallerFolder`."""
        return not any(map(self._stand_in.find_unsent, paths)) and super().may_send(paths)

    def _find_needs(self, command: str, values: Sequence[str], options: CommandOptions) -> CommandNeeds:
        separator = "\\" if self.system.name == "windows" else "/"
        classifier = PathClassifier(
            self.folder, self._environment, options.local_paths, self.traits.top_names, separator
        )
        needs = CommandNeeds(command, self.folder, self._environment, values, classifier=classifier)
        if options.live:
            raise UnsentPathError(f"the live path {options.live[0]}")
        if needs.outside and (self.view is None or needs.names_device):
            raise UnsentPathError(needs.outside.replace(str(self.folder), "the folder's real path"))
        for path in needs.paths:
            if self._stand_in.find_unsent(os.fsencode(path)):
                raise UnsentPathError(display_path(os.fsencode(path)))
        return needs

    def relocate(self, reply: RunReply) -> RunReply:
        """A reply with the paths of the stand-in for those of the caller. Raises UnsentPathError."""
        root, observed = self._stand_in.root, reply.observations
        if observed and observed.fault and observed.fault.kind is ViewFaultKind.PRIVATE:
            if is_system_path(observed.fault.path) and not self._stand_in.has_own_software:
                # A copy, with the device's own packages, may do.
                detail = f"needed {display_path(observed.fault.path)}, which only the submitter's view has"
                return replace(
                    reply, observations=replace(observed, fault=ViewFault(ViewFaultKind.UNSUPPORTED, detail))
                )
            raise UnsentPathError(display_path(self._stand_in.shorten(observed.fault.path)))
        for path in () if reply.findings.needs else (*reply.missed, *reply.changes):
            if self._stand_in.find_unsent(path):
                raise UnsentPathError(display_path(path))
        if observed is None:
            return reply
        observed = move_observations(observed, root)
        return replace(reply, observations=observed, changes=move_changes(reply.changes, b"/", root + b"/"))

    def restore(self, changes: Entries) -> Entries:
        """Return changes with the submitter's paths, which reverses `relocate`."""
        return move_changes(changes, self._stand_in.root + b"/", b"/")
