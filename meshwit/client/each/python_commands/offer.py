"""Describes the Python of a command to the devices that may run it in a copy."""

import contextlib
import io
import os
import zipfile
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

import msgspec

from meshwit.client.each.python_commands.calls import PythonCall, read_shebang
from meshwit.environments.caller import describe_interpreter, editable_metadata, package_folders
from meshwit.environments.descriptions import BUILDS_ENVIRONMENTS, CallerPython, DeclaredNeeds, PythonCommand
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.programs.portability.git_tools import find_program
from meshwit.pycall.caller_context import CallerContext
from meshwit.pycall.caller_state.module_archive import archive_of
from meshwit.pycall.interpreters.command_lines import read_arguments
from meshwit.pycall.interpreters.probing import ProbedPython, probe_python
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.installed_programs import PROGRAM, conditions


class PythonOffer:
    """The Python of one job, which is examined when the first stream needs it.

    Args:
        requires: the job's requirement.
        is_final: its runs cannot be repeated with further packages.
    """

    def __init__(self, calls: Sequence[PythonCall], requires: str, *, is_final: bool) -> None:
        self._calls, self._requires, self._is_final = calls, requires, is_final

    def extend(self, calling: CallerContext, program: str, installed: str) -> tuple[CallerContext, str]:
        """Add the description to the context of a stream, and relax the requirement that its `program` is installed."""
        if (python := self._python) is None or python.command is None:
            return calling, installed
        if installed and any(call.spelled[0] == program for call in self._calls):
            installed = f"{installed} or (mine and {BUILDS_ENVIRONMENTS})"
        return msgspec.structs.replace(calling, python=python, modules=list(python.command.archives)), installed

    @cached_property
    def _python(self) -> CallerPython | None:
        """None if the devices should use their own Python, as they do with any other program."""
        names = (part.name.removeprefix(PROGRAM) for part in conditions(parse_requirement(self._requires)))
        if any(name.startswith("python") for name in names):
            return None
        answers = []
        for call in dict.fromkeys(self._calls):
            if (answer := _ask(call)) is None or answer.implementation != "cpython":
                return None
            answers.append(answer)
        if len({(answer.version, package_folders(answer.path)) for answer in answers}) > 1:
            return None  # one environment cannot stand for two
        if self._requires.strip() not in ("", "mine") and any(answer.missing for answer in answers):
            return None  # the script is meant for the packages of the devices that the job asks for
        return self._describe(answers)

    def _describe(self, answers: Sequence[ProbedPython]) -> CallerPython:
        first = answers[0]
        project = Path(first.prefix).parent if first.is_virtual else None
        python, versions = describe_interpreter(first.version, first.executable, package_folders(first.path), project)
        imported = {name for answer in answers for name in answer.packages}.intersection(python.available)
        required = {name for answer in answers for name in answer.required} & imported
        own = {name: Path(path) for answer in answers for name, path in answer.own.items()}
        inside = {
            name: path.parent.relative_to(Path.cwd()).as_posix()
            for name, path in own.items()
            if path.name.partition(".")[0] == name and path.parent.is_relative_to(Path.cwd())
        }
        outside = {name: path for name, path in own.items() if name not in inside}
        command = PythonCommand(
            replacements=tuple(
                {old: call.replacement for call in self._calls for old in (call.spelled, call.absolute) if old}.items()
            ),
            names_version=any(call.names_version for call in self._calls),
            versions=versions,
            search_path=tuple(dict.fromkeys(inside.values())),
            archives=self._store_own(outside, editable_metadata(own, python.folders)),
        )
        return msgspec.structs.replace(
            python,
            imported=python.available if self._is_final else tuple(sorted(imported)),
            declared=DeclaredNeeds(modules=tuple(sorted(imported if self._is_final else required))),
            command=command,
        )

    def _store_own(self, modules: dict[str, Path], metadata: dict[str, Path]) -> tuple[tuple[str, int], ...]:
        if not (modules or metadata):
            return ()
        with contextlib.suppress(OSError):  # a run that lacks them fails, and is repeated here
            packed = io.BytesIO(archive_of(modules, ()))
            with zipfile.ZipFile(packed, "a") as archive:
                for name, file in metadata.items():
                    archive.writestr(zipfile.ZipInfo(name), file.read_bytes())
            blob = BlobStore(user_folder()).put(packed.getvalue())
            return ((blob.hash, blob.size),)
        return ()


def _ask(call: PythonCall) -> ProbedPython | None:
    if (program := find_program(call.interpreter[0])) is None:
        return None
    options, script = read_arguments(call.arguments)
    shebang = read_shebang(script.path) if script and os.sep == "\\" else ""
    return probe_python([program, *call.interpreter[1:], *options], [script] if script else [], shebang=shebang)
