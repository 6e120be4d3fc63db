"""Gives a subprocess the stand-ins for the caller's paths, and puts the caller's paths back into what it prints."""

import itertools
import os
import re
import subprocess
from functools import wraps
from typing import Any, Final

from meshwit.named_paths.shell_pipes import find_pipes
from meshwit.named_paths.shell_syntax import ShellScanner, Word, quote
from meshwit.named_paths.text_arguments import select_opaque, select_text
from meshwit.pycall.worker.conventions.replacement import Function, replace
from meshwit.pycall.worker.file_guard import ForeignFiles

_NOT_IN_PATHS: Final = re.compile(r'[\0-\x1f:"*?<>|]')
_OUTPUT_NAME: Final = re.compile(r"[^.].*\.\w+")
_PATH_IN_TEXT: Final = re.compile(r"""(?<![^\s"'=@:,(<>])/\w[\w./-]*""")
_PLAIN_PATH: Final = re.compile(r"[\w./-]+")


def install(guard: ForeignFiles) -> None:
    """Adapt `subprocess` and `os.system`. The guard refuses a word that still has a path of the caller."""
    initialize: Function = subprocess.Popen.__init__
    communicate: Function = subprocess.Popen.communicate

    def adapt_command(command: Any) -> Any:
        return command if _takes_paths_as_text(guard, command, is_shell=True) else _adapt_text(guard, command)

    @wraps(initialize)
    def start(process: Any, args: Any, *arguments: Any, cwd: Any = None, **named: Any) -> None:
        keeps_paths = _takes_paths_as_text(guard, args, is_shell=False)
        if named.get("shell"):
            words = adapt_command(args)
        elif isinstance(args, list | tuple):
            words = [_adapt_word(guard, word, keeps_paths=keeps_paths) for word in args]
        else:
            words = _adapt_word(guard, args, keeps_paths=keeps_paths)
        if isinstance(cwd, str | os.PathLike):
            cwd = guard.spell(os.fsdecode(cwd))
        if guard.shown_paths() is not None:
            variables = named.get("env") or os.environ
            guard.unredirected.note_passed(b"\n".join(map(os.fsencode, variables.values())))
        initialize(process, words, *arguments, **named, **({} if cwd is None else {"cwd": cwd}))
        process.args = args

    @wraps(communicate)
    def exchange(process: Any, *arguments: Any, **named: Any) -> Any:
        given = named.get("input", next(iter(arguments), None))
        if isinstance(given, str | bytes) and guard.shown_paths() is not None:
            guard.unredirected.note_passed(given.encode(errors="replace") if isinstance(given, str) else given)
        return tuple(_restore_paths(guard, each) for each in communicate(process, *arguments, **named))

    subprocess.Popen.__init__ = start  # type: ignore[method-assign,assignment]
    subprocess.Popen.communicate = exchange  # type: ignore[method-assign,assignment]
    replace(os, "system", lambda original: lambda command: original(adapt_command(command)))


def _adapt_word(guard: ForeignFiles, word: Any, *, keeps_paths: bool) -> Any:
    """Only a file or an existing folder shows that a word is a path: `/x/d` and `a\\b` may be regular expressions."""
    if not isinstance(text := os.fspath(word) if isinstance(word, os.PathLike) else word, str):
        return word
    option, equals, value = text.partition("=") if text.startswith("-") else ("", "", text)
    paths, folder = guard.shown_paths(), os.path.dirname(value.replace("\\", "/"))
    if paths is not None and paths.is_absolute(value) and not _NOT_IN_PATHS.search(value[2:]):
        is_path = _is_callers_path(guard, value) and not keeps_paths
    elif "\\" in value and folder and not _NOT_IN_PATHS.search(value):
        is_named_well = _OUTPUT_NAME.fullmatch(value.replace("\\", "/").rpartition("/")[2])
        is_path = os.path.isdir(folder) and (bool(is_named_well) or os.path.lexists(value))
    else:
        return word if keeps_paths or (adapted := _adapt_text(guard, text)) == text else adapted
    return option + equals + guard.spell(value) if is_path else word


def _adapt_text(guard: ForeignFiles, text: Any) -> Any:
    """Put the root of the stand-ins before each path within a command, which keeps any quoting valid."""
    paths = guard.shown_paths()
    if paths is None or not isinstance(text, str) or paths.drive or not _PLAIN_PATH.fullmatch(paths.root):
        return text
    return _PATH_IN_TEXT.sub(lambda found: paths.root * _is_callers_path(guard, found[0]) + found[0], text)


def _is_callers_path(guard: ForeignFiles, path: str) -> bool:
    folder = os.path.dirname(path.replace("\\", "/"))
    return guard.is_callers(path) and (os.path.lexists(path) or bool(folder.strip("/") and os.path.isdir(folder)))


def _takes_paths_as_text(guard: ForeignFiles, command: Any, *, is_shell: bool) -> bool:
    """Whether a program may make the spelling of a path part of a result, where nothing could replace it again."""
    given = command if isinstance(command, list | tuple) else [command]
    texts = [os.fsdecode(word) for word in given if isinstance(word, str | bytes | os.PathLike)]
    codes = texts[:1] if is_shell else [" ".join(map(quote, texts))]
    codes += [code for option, code in itertools.pairwise(texts) if option == "-c"]
    words = (word.text for code in codes for word in _list_text(code))
    paths = guard.shown_paths()
    return paths is not None and any(
        paths.is_absolute(path) and _is_callers_path(guard, path)
        for word in words
        for path in (word, *_PATH_IN_TEXT.findall(word))
    )


def _list_text(code: str) -> list[Word]:
    """With a pipe, any argument could be printed and then cut up."""
    words = ShellScanner().feed(code).words()
    return select_text(words) + select_opaque(words) + [word for word in words if find_pipes(code) and not word.after]


def _restore_paths(guard: ForeignFiles, output: Any) -> Any:
    """Binary data stays as it is, since a path of another length would corrupt it."""
    if isinstance(output, str):
        return guard.restore_paths(output.encode(errors="surrogatepass")).decode(errors="surrogatepass")
    return guard.restore_paths(output) if isinstance(output, bytes) and b"\0" not in output else output
