"""Works out from a script and its arguments what it must take along, and whether it can leave its device at all."""

import contextlib
import os
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from meshwit.blob import BlobSource
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import names_used, nodes_of
from meshwit.lang.runtime.job_tasks import list_calls_in_folder
from meshwit.model.delivery import DeliveryTerms, JobKind, ScriptDetails
from meshwit.named_paths.classifier import PathClassifier
from meshwit.named_paths.script_strings import list_patterns, list_strings
from meshwit.peer.delivery.named_programs import find_software
from meshwit.plugins.registry import OWN
from meshwit.plugins.variables.options import ProcessingOptions, ProcessingOptionsType, make_options
from meshwit.programs.run_preparation import CallerFolder
from meshwit.workspace.ahead.manifest import FolderManifest, store_manifest
from meshwit.workspace.ahead.outside_inputs import matches_outside_input

_PLAIN_TYPES: Final = frozenset({"Bool", "Int", "Long", "Double", "String"})
_FILE_TYPES: Final = ("Blob", "Image", "Video")
_READS_ELSEWHERE: Final = "Render."
"""These activities follow the paths in a scene."""
_COMMANDS_MAX: Final = 1000
"""Further strings are not searched for programs: they come from a long list of inputs."""


class ScriptInputs:
    """Describes one job of a script.

    Attributes:
        details: as given, but without a folder for results if none of them can be a file.
    """

    def __init__(self, script: ir.CompiledScript, job: str, arguments: Sequence[Any], details: ScriptDetails) -> None:
        self._script, self._job, self._arguments = script, job, arguments
        self._used = [used for name in names_used(script, job) if (used := script.offer.activities.get(name))]
        self.uses_folder = any(used.local for used in self._used)
        self.runs_programs = any(used.runs_program for used in self._used)
        results = [kind for *_, kind in script.jobs[job].results]
        types = [form.returns or "" for used in self._used for form in used.forms] + results
        has_values = any(kind.removesuffix("Collection") not in _PLAIN_TYPES for kind in results)
        may_return = any(used.name == "Return" for used in self._used)
        may_write = any(kind.startswith(_FILE_TYPES) for kind in types) and (has_values or may_return)
        self.details = details if may_write else replace(details, out=b"")

    def find_obstacle(self, owners: Mapping[str, str], roots: int, standbys: int) -> str:
        """Return why the folder cannot be sent ahead, if so. `owners` has the controller of each activity."""
        for used in self._used:
            if used.local and (used.name.startswith(_READS_ELSEWHERE) or not owners[used.name].startswith(OWN)):
                return f"`{used.name}` needs this device"
        if roots != 1:
            return "it does not have exactly one folder"
        return "" if standbys else "it has no standbys"

    def make_terms(self, store: BlobSource) -> DeliveryTerms:
        """Return the terms that deliver the job's values. Raises OSError."""
        stored = store_manifest(self.details, store)
        requirements = list_requirements(self._script, self._job)
        return DeliveryTerms(JobKind.SCRIPT, self.details.out, (stored.hash, stored.size), requirements=requirements)

    def describe(
        self, terms: DeliveryTerms, folder: Path, store: BlobSource, variables: Mapping[str, str]
    ) -> tuple[DeliveryTerms, FolderManifest]:
        """Add the software that any string may name to the terms, and return them with a manifest without entries."""
        real = Path(os.path.realpath(folder))
        patterns = list(self._list_patterns(real, variables))
        if self.runs_programs:
            software = find_software(self._strings[:_COMMANDS_MAX], real, variables)
            files = {os.fsdecode(program.file) for program in software.programs}
            patterns += software.patterns
            terms = replace(
                terms,
                obstacle=self._find_home_program(),
                programs=software.programs,
                modules=software.modules,
                names_outside=matches_outside_input((each for each in patterns if each not in files), real),
            )
        return terms, FolderManifest(
            os.fsencode(real.as_posix()),
            list(map(os.fsencode, dict.fromkeys(patterns))),
            traits=CallerFolder(real, store, variables).traits,
            has_unknown_outputs=bool(self.details.out),
            protects_edits=True,
        )

    def _find_home_program(self) -> str:
        """Describe a program that only the submitter's device can run, if there is one."""
        for node in nodes_of(self._script, self._job):
            if isinstance(node, ir.Invoke) and node.activity.runs_program and _may_have_live_paths(node):
                return f"the program in line {self._script.line_of(node.span)} has live files"
        for call in list_calls_in_folder(self._script, self._job):
            if call.activity.runs_program:
                return f"the program in line {self._script.line_of(call.span)} runs only where the job was submitted"
        return ""

    @cached_property
    def _strings(self) -> list[str]:
        return list_strings(self._script, self._job, self._arguments)

    def _list_patterns(self, folder: Path, variables: Mapping[str, str]) -> Iterator[str]:
        """Any string of the script or its arguments may name inputs. A miss only makes an item wait."""
        return list_patterns(self._strings, PathClassifier(folder, variables), has_commands=self.runs_programs)


def list_requirements(script: ir.CompiledScript, job: str) -> list[str]:
    """Return what a job's activities and Grid options require of a device, as far as the script spells it out."""
    found = []
    for node in nodes_of(script, job):
        if isinstance(node, ir.Invoke):
            found.append(node.activity.requires)
        if (options := _read_options(node)) is not None:
            found += [options.requires, options.taken().requirement]
    return [expression for expression in dict.fromkeys(found) if expression]


def _read_options(node: object) -> ProcessingOptions | None:
    """Return the Grid options that a node makes, without the fields that it computes."""
    if isinstance(node, ir.Constant) and isinstance(node.value, ProcessingOptions):
        return node.value
    if isinstance(node, ir.Invoke) and node.activity.name == ProcessingOptionsType.name:
        given = {name: part.value for name, part in _name_arguments(node).items() if isinstance(part, ir.Constant)}
        with contextlib.suppress(ValueError):  # the job reports that when it reaches the line
            return make_options(**given)
    return None


def _name_arguments(call: ir.Invoke) -> dict[str, ir.Expression]:
    names = (parameter.name for parameter in call.activity.forms[call.form].parameters)
    return dict(zip(names, call.arguments, strict=False))


def _may_have_live_paths(call: ir.Invoke) -> bool:
    live = _name_arguments(call).get("live")
    return bool(live.value) if isinstance(live, ir.Constant) else live is not None
