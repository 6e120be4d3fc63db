"""Binds values to the parameters of a job: matches them by position and name, converts them, and reports all errors
together."""

import datetime
import difflib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.blob import BlobSource
from meshwit.files.media_types import media_type_of
from meshwit.lang import compiled_script as ir
from meshwit.lang.offer import Offer
from meshwit.lang.types import CollectionType, ScriptType
from meshwit.lang.value_conversion import (
    convert_scalar,
    is_instance,
    is_nan,
    is_pandas,
    list_items,
    list_rows,
)


class ParameterError(ValueError):
    """A parameter is missing, unknown or of the wrong type; the message is human-readable."""


class BoundValue(NamedTuple):
    """A value that a job has had before. It is no literal, so it is only checked against the parameter's type."""

    value: Any


def named_job(script: ir.CompiledScript, name: str | None) -> ir.CheckedJob:
    """The job with this name, by default the first one. Raises ParameterError if there is none."""
    if name is None:
        return next(iter(script.jobs.values()))
    if name not in script.jobs:
        raise ParameterError(f"there is no job `{name}`; the script has {', '.join(f'`{j}`' for j in script.jobs)}")
    return script.jobs[name]


_TABLES: Final = ("Array", "Map", "MapCollection", "Object", "ObjectCollection")
"""Types of rows, and of columns that may have gaps. In a `DoubleCollection` and the like `nan` is a number."""


def bind_parameters(
    job: ir.CheckedJob, args: Sequence[Any], params: Mapping[str, Any], offer: Offer, blobs: BlobSource
) -> list[Any]:
    """The values of a job's parameters, in order.

    Raises:
        ParameterError: lists every wrong parameter.
    """
    wrong: list[str] = []
    names = [parameter.name for parameter in job.parameters]
    if len(args) > len(names):
        wrong.append(f"{len(args)} values for {_list_parameters(job)}")
    given = dict(zip(names, args, strict=False))
    for name, value in params.items():
        if name not in names:
            near = difflib.get_close_matches(name, names, n=1)
            hint = f", did you mean `{near[0]}`?" if near else f"; it has {_list_parameters(job)}"
            wrong.append(f"job `{job.name}` has no parameter `{name}`{hint}")
        elif name in given:
            wrong.append(f"parameter `{name}` is given twice")
        else:
            given[name] = value
    values = []
    for parameter in job.parameters:
        if parameter.name not in given:
            if not parameter.optional:
                needing = "" if job.name == "Main" else f", which the job `{job.name}` needs"
                wrong.append(f"parameter `{parameter.name}` ({parameter.type}) is missing{needing}")
            values.append(parameter.default)
            continue
        try:
            values.append(_convert(offer.types[parameter.type], given[parameter.name], blobs))
        except (ValueError, OSError) as reason:
            wrong.append(f"parameter `{parameter.name}` ({parameter.type}): {reason}")
    if wrong:
        raise ParameterError("; ".join(wrong))
    return values


def _list_parameters(job: ir.CheckedJob) -> str:
    if not job.parameters:
        return "no parameters"
    return "the parameters " + ", ".join(f"`{one.name}` ({one.type})" for one in job.parameters)


def _to_builtin(value: Any, *, is_table: bool) -> Any:
    """Convert numpy or pandas numbers, strings and dates to Python types, even in lists and rows.

    In a table, `nan` is pandas' missing value and becomes None.
    """
    kind = type(value)
    if kind in (list, tuple):
        return kind(_to_builtin(one, is_table=is_table) for one in value)
    if kind is dict:
        return {name: _to_builtin(one, is_table=is_table) for name, one in value.items()}
    if kind is datetime.date and not is_table:  # a date is also a literal of DateTimeOffset
        return value
    value = convert_scalar(value)
    return None if is_table and is_nan(value) else value


def _convert(kind: ScriptType, value: Any, blobs: BlobSource) -> Any:
    if isinstance(value, BoundValue):
        return None if value.value is None else kind.coerce(value.value)
    is_list = isinstance(kind, CollectionType) or kind.name == "Array"
    takes_column = is_list or kind.name == "Vector"
    if is_instance(value, "pandas.DataFrame"):
        if kind.name != "MapCollection":
            raise ValueError("a pandas DataFrame needs a parameter of the type MapCollection; else pass a column")
        value = list_rows(value)
    elif is_pandas(value) or is_instance(value, "numpy.ma.MaskedArray"):  # its masked values become None
        value = list_items(value) if takes_column and value.ndim == 1 else value
    elif is_instance(value, "numpy.ndarray") and is_list and value.ndim == 1:
        value = list_items(value)
    value = _to_builtin(value, is_table=kind.name in _TABLES)
    if value is None:
        return None
    if isinstance(value, Path):
        return kind.coerce(_store_file(value, blobs))
    if (
        isinstance(kind, CollectionType)
        and isinstance(value, (list, tuple))
        and any(isinstance(v, Path) for v in value)
    ):
        value = [_store_file(one, blobs) if isinstance(one, Path) else one for one in value]
    if isinstance(value, (bytes, bytearray, memoryview)):
        return kind.adopt(value, blobs)
    return kind.literal(value)


def _store_file(path: Path, blobs: BlobSource) -> Any:
    if not path.is_file():
        raise ValueError(f"there is no file {path}")
    return blobs.put_file(path, media_type_of(path.name), str(path))
