"""Splits a gcc or clang command into preprocessing and compiling. Only known options are accepted. Pure."""

import os
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

_LANGUAGES: Final = {".c": "c"} | dict.fromkeys((".cc", ".cp", ".cpp", ".cxx", ".c++", ".C", ".CPP"), "c++")
_WITH_VALUE: Final = re.compile(
    r"-([oxDUI]|M[FTQ]|include|imacros|isystem|iquote|idirafter|isysroot|target|arch|-sysroot|-param)"
)
_OF_PREPROCESSOR: Final = re.compile(
    r"-(I.*|M[FTQ].*|MM?D|MP|Wp,-MM?D,.*|include|i(system|quote|dirafter|sysroot).*|-sysroot.*|nostdinc(\+\+)?|stdlib=.*)"
)
_OF_BOTH: Final = re.compile(
    r"(?s)-([DUOgfm].*|W(?![apl],).*|Wp,(-[DU][^,]+,?)+|Wa,--noexecstack|w|std=.*|ansi|pedantic.*|pthread|pipe|arch"
    r"|-?target.*|-param.*|Qunused-arguments)"
)
_NEEDS_THIS_DEVICE: Final = re.compile(
    r"-m.*=native.*|-mllvm|-gsplit-dwarf.*|-g(gdb)?3|-gembed-source|-Wunused-macros|-f(?!no-)[^=]*"
    r"(profile|coverage|plugin|module|dump|stack-usage|callgraph|opt-info|save-|time-|syntax-only|list|record|lto"
    r"|preprocessed|directives-only|rewrite|charset|pch|diagnostics-format|deps|macro-prefix).*"
)
"""They read or write further files, describe this processor, or record the command or the source."""


class UnusualCommandError(Exception):
    """A command is compiled locally. The message names the kind of cause, for the job's summary."""


class Compilation(NamedTuple):
    """One source file that becomes one object.

    Attributes:
        preprocessor: all options, without the source and output.
        compiler: those that still matter after preprocessing.
    """

    source: str
    output: str
    language: str
    preprocessor: list[str]
    compiler: list[str]


def parse_compilation(command: Sequence[str]) -> Compilation:
    """Parse a compiler and its arguments. Raises UnusualCommandError."""
    sources, preprocessor, compiler = list[str](), list[str](), list[str]()
    chosen: dict[str, str] = {}
    rest = iter(each for each in command[1:] if each != "-c")
    for word in rest:
        option = [word, next(rest, "")] if _WITH_VALUE.fullmatch(word) else [word]
        if word[:2] == "-o" or (word[:2] == "-x" and not sources):
            chosen[word[1]] = "".join(option)[2:]
        elif not word.startswith(("-", "@")):
            sources.append(word)
        elif _OF_PREPROCESSOR.fullmatch(word):
            preprocessor += option
        elif _OF_BOTH.fullmatch(word) and not _NEEDS_THIS_DEVICE.fullmatch(word):
            preprocessor += option
            compiler += option
        else:
            raise UnusualCommandError("a response file" if word[0] == "@" else f"the option {word[:40]}")
    if len(sources) != 1:
        raise UnusualCommandError("not exactly one source file")
    stem, extension = os.path.splitext(os.path.basename(sources[0]))
    language = chosen.get("x") or _LANGUAGES.get(extension)
    if language not in ("c", "c++") or (extension == ".c" and "++" in os.path.basename(command[0])):
        raise UnusualCommandError("another language")
    output = chosen.get("o", f"{stem}.o")
    if output in ("", "-", sources[0]) or any(each.startswith("/dev/") for each in (output, sources[0])):
        raise UnusualCommandError("not a regular file")
    if {"-MD", "-MMD"} & set(preprocessor):  # their defaults depend on `-o`
        if not any(each.startswith("-MF") for each in preprocessor):
            preprocessor += ["-MF", os.path.splitext(output)[0] + ".d"]
        if not any(each.startswith(("-MT", "-MQ")) for each in preprocessor):
            preprocessor += ["-MQ", output]
    return Compilation(sources[0], output, language, preprocessor, compiler)
