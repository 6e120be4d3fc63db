"""Preprocesses a source file here, and describes the run that compiles it on any device with the same compiler.

Only includes and conditions are resolved here. Macros and comments remain, so warnings and columns are those of a
local compilation.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import threading
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final

from meshwit.blob import BlobSource
from meshwit.client.builds.compiler_arguments import Compilation, UnusualCommandError
from meshwit.programs.messages import Packed, RunRequest, pack
from meshwit.programs.run_host import probe_output
from meshwit.workspace.entries import ContentPacker, EntryKind, PathEntry

OBJECT: Final = b"meshwit-object.o"
_FORWARDED: Final = re.compile(r"LANG|LC_\w+|TZ|SOURCE_DATE_EPOCH|GCC_COLORS|\w+_DEPLOYMENT_TARGET")
_CHANGES_COMPILER: Final = ("GCC_EXEC_PREFIX", "COMPILER_PATH", "CCC_OVERRIDE_OPTIONS", "DEPENDENCIES_OUTPUT")
_READS_FILES: Final = (b".incbin", b"__TIMESTAMP__", b"__BASE_FILE__", b"__INCLUDE_LEVEL__")
_probing: Final = threading.Lock()


def compile_request(
    compiler: str, job: Compilation, folder: str, environment: Mapping[str, str], store: BlobSource
) -> tuple[Packed, bytes]:
    """The request, and the warnings of the preprocessor. Raises UnusualCommandError and OSError."""
    if name := next(filter(environment.get, _CHANGES_COMPILER), ""):
        raise UnusualCommandError(f"the variable {name}")
    found = shutil.which(os.path.join(folder, compiler) if "/" in compiler else compiler, path=environment.get("PATH"))
    place, name = map(shlex.quote, os.path.split(found or compiler))
    call = f'PATH={place}:"$PATH"; {name}'
    probe = f"{call} --version | head -n 2; {name} -dumpmachine; {name} -dM -E -x c - | sort | cksum"
    with _probing:
        identity = probe_output(probe, environment.get("PATH")) if found else b""

    def preprocess(*options: str) -> subprocess.CompletedProcess[bytes]:
        command = [compiler, *job.preprocessor, "-E", *options, "-x", job.language, job.source]
        return subprocess.run(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True)

    if b"clang" in identity:
        done = preprocess("-frewrite-includes", "-w")
        mode = [f"-fdebug-compilation-dir={folder}", "-nostdinc", "-Wno-unknown-warning-option", "-Wno-gnu-line-marker"]
    elif b"Free Software Foundation" in identity:
        done, mode = preprocess("-fdirectives-only"), ["-fpreprocessed", "-fdirectives-only"]
        if done.returncode or _needs_full_preprocessing(done.stdout, folder):
            done, mode = preprocess("-C"), ["-fpreprocessed"]
    else:
        raise UnusualCommandError("neither gcc nor clang")
    if done.returncode:
        raise UnusualCommandError("errors in the source")
    if word := next((each for each in _READS_FILES if each in done.stdout), b""):
        raise UnusualCommandError(word.decode())
    source, content = "source/" + os.path.basename(job.source), ContentPacker(store).data(done.stdout)
    arguments: Sequence[str] = [*job.compiler, *mode, "-x", job.language, "-c", source, "-o", OBJECT.decode()]
    request = RunRequest(
        os.fsencode(f"{call} {shlex.join(arguments)}"),
        files={
            b"source": PathEntry(EntryKind.FOLDER),
            os.fsencode(source): PathEntry(EntryKind.FILE, content, 0o600, len(done.stdout)),
        },
        variables={
            os.fsencode(key): os.fsencode(value) for key, value in environment.items() if _FORWARDED.fullmatch(key)
        },
        probe=(probe, identity),
    )
    return pack(request, [content], store), done.stderr


def _needs_full_preprocessing(text: bytes, folder: str) -> bool:
    """With `-fdirectives-only`, gcc loses what `pop_macro` restores, and the pragmas that expand macros."""
    try:
        files = [os.path.join(os.fsencode(folder), each) for each in set(re.findall(rb'\n# 1 "([^<].*[^/])"', text))]
        return any(_has_such_pragma(each, os.stat(each).st_mtime_ns) for each in files)
    except OSError:
        return True


@lru_cache(20_000)
def _has_such_pragma(file: bytes, _version: int) -> bool:
    text = Path(os.fsdecode(file)).read_bytes()
    return re.search(rb"pop_macro|pragma\s+(omp|acc|message|redefine_extname|GCC\s+poison)", text) is not None
