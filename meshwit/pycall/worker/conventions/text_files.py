"""Gives text files the caller's default encoding and line ends. Python has no setting for either after its start."""

import abc
import codecs
import io
import locale
import os
import subprocess
from typing import Any, Final

from meshwit.lazy import lazy_module
from meshwit.pycall.caller_system import CallerSystem
from meshwit.pycall.worker.conventions.replacement import Function, copy_module, replace, replace_open
from meshwit.system import SYSTEM

_pyio = lazy_module("_pyio")
"""The pure Python version of `io`. Only its wrapper can read any line end while it writes `os.linesep`."""

_DEVICE_LINE_END: Final = os.linesep
_DeviceWrapper: Final = io.TextIOWrapper


class TextFiles:
    """The defaults for text in this process."""

    def __init__(self) -> None:
        self._system: CallerSystem | None = None

    def follow(self, system: CallerSystem) -> None:
        """Use a caller's defaults from now on. Raises LookupError for an encoding that Python lacks here."""
        wanted = _normalize(system.encoding, system.locale_encoding), _line_end_of(system)
        if self._system is None:
            if wanted == (_normalize(locale.getpreferredencoding(False), locale.getencoding()), _DEVICE_LINE_END):
                return
            self._system = system
            self._install(is_other_system=system.name != SYSTEM.name)
        self._system = system
        vars(os)["linesep"] = _line_end_of(system)

    def _install(self, *, is_other_system: bool) -> None:
        if is_other_system:  # the programs at the other end of its pipes follow this device's conventions
            vars(subprocess).update(io=copy_module(io), locale=copy_module(locale))
        replace(io, "text_encoding", lambda _: lambda encoding, stacklevel=2: encoding or self._choose(None))
        replace(locale, "getpreferredencoding", lambda _: lambda do_setlocale=True: self._choose(None))
        replace(locale, "getencoding", lambda _: lambda: self._choose("locale"))
        replace_open(self._wrap_open)
        vars(io)["TextIOWrapper"] = _make_wrapper_class(self._choose)

    def _choose(self, encoding: str | None) -> str:
        assert self._system is not None
        if encoding is None:
            return self._system.encoding
        return self._system.locale_encoding if encoding == "locale" else encoding

    def _wrap_open(self, original: Function) -> Function:
        def open_file(
            file: Any,
            mode: Any = "r",
            buffering: int = -1,
            encoding: str | None = None,
            errors: str | None = None,
            newline: str | None = None,
            closefd: bool = True,
            opener: Any = None,
        ) -> Any:
            if not isinstance(mode, str) or "b" in mode:
                return original(file, mode, buffering, encoding, errors, newline, closefd, opener)
            encoding, translates = self._choose(encoding), _translates(newline)
            newline = os.linesep if translates and "r" not in mode and "+" not in mode else newline
            text = original(file, mode, buffering, encoding, errors, newline, closefd, opener)
            if translates and "+" in mode:
                line_buffering = text.line_buffering
                text = _pyio.TextIOWrapper(text.detach(), encoding, errors, None, line_buffering)
                text.mode = mode
            return text

        return open_file


def _normalize(*encodings: str) -> list[str]:
    return [codecs.lookup(encoding).name for encoding in encodings]


def _line_end_of(system: CallerSystem) -> str:
    return "\r\n" if system.is_windows else "\n"


def _translates(newline: str | None) -> bool:
    """Whether this device's wrapper would write other line ends than the caller's."""
    return newline is None and os.linesep != _DEVICE_LINE_END


def _make_wrapper_class(choose_encoding: Function) -> type:
    """A class in place of `io.TextIOWrapper`, through which `gzip.open` and many others handle text."""

    class WrapperType(abc.ABCMeta):
        def __subclasscheck__(cls, subclass: type) -> bool:
            if cls is TextIOWrapper:
                return issubclass(subclass, _DeviceWrapper | _pyio.TextIOWrapper)
            return super().__subclasscheck__(subclass)

        def __call__(cls, *arguments: Any, **named: Any) -> Any:
            return wrap(*arguments, **named) if cls is TextIOWrapper else super().__call__(*arguments, **named)

    class TextIOWrapper(_DeviceWrapper, metaclass=WrapperType):  # type: ignore[misc,valid-type]
        __module__, __qualname__ = "io", "TextIOWrapper"

    def wrap(
        buffer: Any, encoding: Any = None, errors: Any = None, newline: Any = None, *flags: bool, **named: bool
    ) -> Any:
        writes = _translates(newline) and buffer.writable()
        if writes and buffer.readable():
            return _pyio.TextIOWrapper(buffer, choose_encoding(encoding), errors, None, *flags, **named)
        newline = os.linesep if writes else newline
        return _DeviceWrapper(buffer, choose_encoding(encoding), errors, newline, *flags, **named)

    return TextIOWrapper
