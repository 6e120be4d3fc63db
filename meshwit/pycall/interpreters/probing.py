"""Starts an interpreter with `probe`, and reads its answer. Adapter."""

import json
import os
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

import meshwit
from meshwit.pycall.interpreters.command_lines import PythonScript

PROBE_S_MAX: Final = 30.0
"""A virus scanner can delay the first start of an interpreter by several seconds."""
_PROBE: Final = Path(__file__).with_name("probe.py")


class ProbedPython(msgspec.Struct):
    """What `probe` prints. `ScriptImports` describes the fields from `packages` on.

    Attributes:
        path: its `sys.path`.
        library: the folder of its standard library.
        cache_tag: is in the names of its bytecode files.
        start_files: the modules that it has loaded before any script.
        data: the files and folders of the system that its standard library reads; empty if it was given scripts.
    """

    implementation: str
    version: str
    executable: str
    prefix: str
    is_virtual: bool
    path: list[str]
    library: str
    cache_tag: str
    start_files: list[str]
    data: list[str]
    packages: list[str]
    required: list[str]
    missing: list[str]
    own: dict[str, str]
    files: list[str]
    paths: list[str]
    commands: list[str]


def probe_python(
    command: Sequence[str],
    scripts: Sequence[PythonScript] = (),
    *,
    folder: Path | None = None,
    variables: Mapping[str, str] | None = None,
    shebang: str = "",
) -> ProbedPython | None:
    """Describe the interpreter that a command starts; None if it does not answer.

    Args:
        folder, variables: those of the job; by default those of this process.
        shebang: for the probe's first line, by which Windows' `py` chooses an interpreter.
    """
    request = {"root": str(Path(meshwit.__path__[0]).parent), "scripts": list(scripts)}
    try:
        with tempfile.TemporaryDirectory(prefix="meshwit-") as scratch:
            (probe := Path(scratch, "probe.py")).write_bytes(os.fsencode(f"#!{shebang}\n") + _PROBE.read_bytes())
            printed = subprocess.run(
                [*command, str(probe)],
                input=json.dumps(request).encode(),
                capture_output=True,
                cwd=folder,
                env=variables,
                timeout=PROBE_S_MAX,
                check=True,
            ).stdout
        # Unlike msgspec, `json` accepts the surrogates that stand for the bytes of a file name.
        return msgspec.convert(json.loads(printed.rstrip().rpartition(b"\n")[2]), ProbedPython)
    except OSError, ValueError, subprocess.SubprocessError, msgspec.MsgspecError:
        return None
