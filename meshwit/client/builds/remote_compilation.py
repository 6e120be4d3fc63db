"""Preprocesses a source file here, and describes the run that compiles it on any device with the same compiler.

Only includes and conditions are resolved here. Macros and comments remain, so warnings and columns are those of a
local compilation, except gcc's `-Wmisleading-indentation`.
"""

import itertools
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
_PRAGMA: Final = re.compile(
    rb'(pop_macro)|[pP]ragma[\s("]+(?:GCC\s+(?=target|optimize|poison))?(omp|acc|message|redefine_extname|poison|target|optimize)'
)
"""Matches the pragmas that need special care. With `-fdirectives-only`, gcc loses what `pop_macro` restores, and the
pragmas that expand or define macros."""
_CHANGES_MACROS: Final = frozenset({b"target", b"optimize"})
"""In C, these define macros such as `__AVX2__` only when gcc also compiles."""
_PRECOMPILED: Final = "a precompiled header"
_COLOR: Final = re.compile(rb"\x1b\[[\d;]*[mK]")
_DIAGNOSTIC: Final = re.compile(rb"(?m)^\S[^\n]*?: \S[^\n]*: .*")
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

    included = (header for option, header in itertools.pairwise(job.preprocessor) if option == "-include")
    if any(os.path.exists(os.path.join(folder, header + end)) for header in included for end in (".gch", ".pch")):
        raise UnusualCommandError(_PRECOMPILED)
    source_words = "-x", job.language, job.source

    def run(*options: str, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        return subprocess.run([compiler, *options], cwd=folder, env=environment, input=given, capture_output=True)

    def preprocess(*options: str) -> subprocess.CompletedProcess[bytes]:
        return run(*job.preprocessor, "-E", *options, *source_words)

    if b"clang" in identity:
        done = preprocess("-frewrite-includes", "-w")
        mode = [f"-fdebug-compilation-dir={folder}", "-nostdinc", "-Wno-unknown-warning-option", "-Wno-gnu-line-marker"]
    elif b"Free Software Foundation" in identity:
        done, mode = preprocess("-fdirectives-only", "-fpch-preprocess"), ["-fpreprocessed", "-fdirectives-only"]
        if b"#pragma GCC pch_preprocess" in done.stdout:
            raise UnusualCommandError(_PRECOMPILED)
        pragmas = _pragmas(done.stdout, folder)
        if done.returncode or pragmas:
            done, mode = preprocess("-C"), ["-fpreprocessed"]
            pragmas |= _pragmas(done.stdout, folder)
            if pragmas & _CHANGES_MACROS:
                raise UnusualCommandError("#pragma GCC target or optimize")
            without_comments = run(*job.compiler, *mode, "-E", "-P", "-x", job.language, "-", given=done.stdout).stdout
            if b"".join(without_comments.split()) != b"".join(preprocess("-P").stdout.split()):
                raise UnusualCommandError("comments that change the source")  # in an argument of `#x`, or before `#`
        if _rejects_indentation(job.compiler) and run(*job.preprocessor, "-fsyntax-only", *source_words).returncode:
            raise UnusualCommandError("errors in the source")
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


def reproduce_warnings(
    compiler: str, job: Compilation, folder: str, environment: Mapping[str, str], remote: bytes
) -> bytes:
    """The warnings with the source lines that another device lacks, without generating code again.

    Raises:
        UnusualCommandError: only the optimizer or the assembler gives some of them.
    """
    command = [compiler, *job.preprocessor, "-fsyntax-only", "-x", job.language, job.source]
    local = subprocess.run(command, cwd=folder, env=environment, input=b"", capture_output=True)
    wanted, found = (set(_DIAGNOSTIC.findall(_COLOR.sub(b"", text))) for text in (remote, local.stderr))
    if local.returncode or not wanted or not wanted <= found:
        raise UnusualCommandError("warnings that need the source")
    return local.stderr


def _rejects_indentation(options: Sequence[str]) -> bool:
    """Whether misleading indentation may be an error. gcc does not look for it in preprocessed code."""
    is_enabled = "-Werror" in options and not {"-Wall", "-Wmisleading-indentation"}.isdisjoint(options)
    return is_enabled or not {"-Werror=all", "-Werror=misleading-indentation"}.isdisjoint(options)


def _pragmas(text: bytes, folder: str) -> set[bytes]:
    """The matches of `_PRAGMA` in the files of a preprocessed text."""
    names = set(re.findall(rb'\n# 1 "([^<].*[^/])"', text))
    files = [os.path.join(os.fsencode(folder), name) for name in names]
    try:
        return {pragma for file in files for pragma in _pragmas_of_file(file, os.stat(file).st_mtime_ns)}
    except OSError:
        raise UnusualCommandError("a source file that cannot be read again") from None


@lru_cache(20_000)
def _pragmas_of_file(file: bytes, _version: int) -> frozenset[bytes]:
    found = frozenset(map(b"".join, _PRAGMA.findall(Path(os.fsdecode(file)).read_bytes())))
    is_of_compiler = re.search(rb"/gcc/.+/include/[^/]+$", file)  # its intrinsics restore the target at their end
    return found - _CHANGES_MACROS if is_of_compiler else found
