"""`JobOptions` as the keyword arguments of Python functions."""

import re
from collections.abc import Collection, Mapping
from typing import Any, Final

import msgspec

from meshwit.client.device.peer_names import device_requirement
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.peer.protocol.stream_needs import parse_needs, parse_timeout

BORROWING: Final = ("borrow", "verify_all", "keep_unchecked")


def read_job_options(function: str, keywords: Mapping[str, Any], without: Collection[str] = ()) -> JobOptions:
    """The options of a call; None stands for the default.

    Raises:
        TypeError: a keyword is unknown, has the wrong type, or is among those that the function must do `without`.
        ValueError: a value is invalid.
    """
    if unknown := sorted(keywords.keys() - {*JobOptions.__struct_fields__}):
        raise TypeError(f"{function}() got an unexpected keyword argument {unknown[0]!r}")
    options = convert_job_options(keywords)
    if refused := [name for name in without if getattr(options, name) != getattr(NO_OPTIONS, name)]:
        raise TypeError(f"{function}() does not support the job option {refused[0]!r}")
    check_job_options(options)
    return options


def convert_job_options(keywords: Mapping[str, Any]) -> JobOptions:
    """Raises TypeError for a value of the wrong type."""
    given = {name: value for name, value in keywords.items() if value is not None}
    given["after"] = getattr(given.get("after"), "id", given.get("after", ""))
    if isinstance(resources := given.get("resources"), str):
        given["resources"] = [name for name in resources.split(",") if name.strip()]
    try:
        return msgspec.convert(msgspec.to_builtins(given, enc_hook=_to_plain), JobOptions)
    except (msgspec.ValidationError, TypeError) as error:
        raise TypeError(f"invalid job option: {error}") from None


def check_job_options(options: JobOptions) -> None:
    """Raise ValueError for an invalid value."""
    options.check()
    parse_needs(options)
    parse_timeout(options)


def pin_home(requires: str, device: str) -> str:
    """A requirement in which `home` means this device, whichever one leads the job."""
    words = r""""[^"]*"|'[^']*'|[=<>]\s*\w+|[\w.-]+"""
    return re.sub(words, lambda word: f"({device_requirement(device)})" if word[0] == "home" else word[0], requires)


def _to_plain(value: Any) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    if hasattr(value, "item"):  # numpy's numbers
        return value.item()
    raise TypeError(f"{type(value).__name__} is not a number or a string")
