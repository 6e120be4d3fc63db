"""Decide what borrowers see of this device: the sandbox, the offer, and the paths in messages."""

import json
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

import meshwit
from meshwit.model.lending import LendingTerms
from meshwit.model.outsiders import LendingOffer
from meshwit.peer.exec.dedicated.sandbox import Sandbox, find_sandbox
from meshwit.peer.protocol.tasks import StepRefused, TaskResults, ToLeader, WorkerHeartbeat, WorkerProcessDied
from meshwit.plugins.blender import installations
from meshwit.plugins.blender.package_environment import find_environment
from meshwit.requirements.allowed_functions import RUNS_CODE, SANDBOX
from meshwit.requirements.installed_programs import FINDS_PROGRAMS
from meshwit.system import SYSTEM
from meshwit.system.sandbox.policy import SandboxLimits, is_within, python_paths

_USER_LISTS: Final = ("/etc/passwd", "/etc/group")
_GPU_FEATURES: Final = ("eevee", "workbench")
_SYCL_SETTINGS: Final = "SYCL_CONFIG_FILE_NAME", os.devnull
"""Without it, Blender's library for Intel GPUs looks for that file through `/proc/self`, and aborts under Landlock."""
_PUBLIC_CAPABILITIES: Final = ("os", "arch", "python")


class LentSoftware(NamedTuple):
    """The sandbox for borrowers, and the capabilities of the Blenders that run in it."""

    sandbox: Sandbox
    blender: dict[str, bool | int | str]


def find_lent_software(home: Path, limits: SandboxLimits | None) -> LentSoftware:
    """Probe this device; `home` is the peer's folder. Blocks."""
    sandbox = find_sandbox(home, limits)
    readable = [each for each in sandbox.readable if each not in _USER_LISTS]
    private = [each.resolve() for each in (home, Path.home(), SYSTEM.cache_folder())]
    blenders = []
    package = find_environment()
    for blender in installations.installed_blenders() if sandbox.tier else ():
        if package is not None and blender.command[0] == package.python:
            needed = [package.folder, *python_paths(package.base_prefix)]
            if any(each.is_relative_to(Path(path).resolve()) for each in private for path in needed):
                continue
            readable += [path for path in needed if not is_within(path, readable)]
        program = Path(blender.command[0]).resolve()
        folder = program.parent.parent if program.parent.name == "MacOS" else program.parent
        data = "{}.{}/scripts".format(*blender.version)
        is_bundle = (folder / data).is_dir() or (folder / "Resources" / data).is_dir()
        if is_bundle and not is_within(folder, readable) and not any(each.is_relative_to(folder) for each in private):
            readable.append(str(folder))
        # Snap and Flatpak cannot start their own sandboxes inside this one.
        if blender.is_package or (
            len(blender.command) == 1 and program.name != "snap" and is_within(program, readable)
        ):
            features = tuple(each for each in blender.features if each not in _GPU_FEATURES)
            command = blender.command if blender.is_package else (str(program),)
            blenders.append(installations.Blender(blender.version, features, command))
    variables = ((installations.SURVEYED_VARIABLE, json.dumps(blenders)), _SYCL_SETTINGS)
    sandbox = replace(sandbox, readable=tuple(readable), variables=variables)
    return LentSoftware(sandbox, installations.blender_capabilities(blenders) or {})


def make_offer(
    terms: LendingTerms, software: LentSoftware, capabilities: Mapping[str, object], controllers: Mapping[str, str]
) -> LendingOffer:
    """The offer for terms whose cores and memory are filled in."""
    kinds = tuple(each for each in dict.fromkeys(terms.kinds) if each != "blender" or software.blender)
    shown: dict[str, bool | int | float | str] = {name: str(capabilities[name]) for name in _PUBLIC_CAPABILITIES}
    shown |= {"cpu.cores": terms.cores, "memory": terms.memory_bytes, "gpu": False}
    shown |= software.blender if "blender" in kinds else {}
    if "programs" in kinds:
        shown |= {SANDBOX: software.sandbox.tier, RUNS_CODE: True, FINDS_PROGRAMS: True}
    return LendingOffer(terms.cores, kinds, shown, dict(controllers), " ".join(terms.hours.split()))


class PathRedactor:
    """Replaces this device's folders in the messages for a borrower, whose files are in `store`."""

    def __init__(self, store: Path) -> None:
        folders = {Path.home(): "~", Path(sys.base_prefix): "<python>", Path(sys.prefix): "<python>"}
        folders |= {Path(meshwit.__file__).parent: "<meshwit>", store: "<lender>"}
        labels = {str(each): label for path, label in folders.items() for each in (path, path.resolve())}
        self._labels = {
            path: labels[path] for path in sorted(labels, key=len, reverse=True) if path not in ("/", "/usr")
        }

    def redact(self, message: ToLeader) -> ToLeader:
        """The message without local paths, pickles and ledger entries. Values are left as they are."""
        hide = self._hide
        match message:
            case StepRefused():
                return replace(message, why=hide(message.why))
            case WorkerProcessDied():
                return replace(message, cause=hide(message.cause))
            case WorkerHeartbeat():
                return replace(message, printed=[replace(each, text=hide(each.text)) for each in message.printed])
            case TaskResults():
                failures = {
                    item: replace(
                        failure, message=hide(failure.message), traceback=hide(failure.traceback), pickled=b""
                    )
                    for item, failure in message.failures.items()
                }
                warnings = {
                    item: [replace(each, message=hide(each.message), location=hide(each.location)) for each in found]
                    for item, found in message.warnings.items()
                }
                outputs = {item: hide(output) for item, output in message.outputs.items()}
                sent = {item: len(hide(message.outputs[item][:count])) for item, count in message.told.items()}
                return replace(message, failures=failures, warnings=warnings, outputs=outputs, told=sent, files=b"")
        return message

    def _hide(self, text: str) -> str:
        for folder, label in self._labels.items():
            text = text.replace(folder, label)
        return text
