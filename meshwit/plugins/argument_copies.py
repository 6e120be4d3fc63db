"""Gives each call of an activity arguments of its own.

A script's values are immutable, so the leader and the tasks of a worker process share them freely. Python's lists,
dicts and arrays are not, so code that meshwit does not ship gets copies. `plugins.array_copies` makes those of arrays.
"""

import contextlib
import copy
import dataclasses
import sys
import weakref
from collections.abc import Callable, Container, Iterable, Sequence
from functools import wraps
from itertools import chain, repeat
from typing import Any, Final

import msgspec

from meshwit.codec import ItemStream
from meshwit.lang.offer import Form, Parameter, Role
from meshwit.lang.value_conversion import (
    IMMUTABLE_TYPES,
    are_flat,
    are_immutable,
    check_nesting,
    find_wire_type,
    is_container,
    replace_fields,
)
from meshwit.plugins.array_copies import copy_array
from meshwit.plugins.controller import Implementation

type _Function = Callable[..., Any]

_REMEMBERED_ITEMS_MIN: Final = 32
"""Remembering smaller collections would take more memory than they do."""
_examined: Final[dict[int, dict[int, _Function | None]]] = {}
"""For the id of each value that `expect_copies` was given, the shortcuts of the collections in it."""


def protect_arguments(code: Implementation, form: Form, immutable: Container[str]) -> Implementation:
    """Return the same code, but none of its functions can change a value of the script.

    `immutable` has the names of the types whose values need no copies.
    """
    if not code.copy_arguments:
        return code
    work, copiers = code.work, [_choose_copier(each, immutable) for each in form.parameters]
    return msgspec.structs.replace(
        code,
        function=_with_copies(code.function, copiers, code.context_at),
        prepare=code.prepare and _with_copies(code.prepare, copiers, context_at=0),
        work=work and (lambda *values: work(*map(_copy_for_reading, values))),
    )


def _with_copies(function: _Function, copiers: Sequence[_Function], context_at: int | None) -> _Function:
    """Wrap the function of an activity, unless all its parameters are immutable.

    Args:
        function: takes one value for each of the `copiers`, and any number for that of a last `rest` parameter.
        context_at: the position at which it also takes a `Context`.
    """
    if all(each is _keep for each in copiers):
        return function
    rest = repeat(copiers[-1])
    if context_at is not None:
        copiers = [*copiers[:context_at], _keep, *copiers[context_at:]]

    @wraps(function)
    def call(*values: Any, **named: Any) -> Any:
        return function(*[copier(value) for value, copier in zip(values, chain(copiers, rest), strict=False)], **named)

    return call


def _choose_copier(parameter: Parameter, immutable: Container[str]) -> _Function:
    """A declared type spares the look at each item, which takes several times as long as the copy."""
    if parameter.role is not Role.VALUE:
        return copy_value
    if parameter.type in immutable:
        return _keep
    return _copy_flat_list if parameter.type.removesuffix("Collection") in immutable else copy_value


def _keep(value: Any) -> Any:
    return value


def _copy_flat_list(value: Any) -> Any:
    return value.copy() if type(value) is list else copy_value(value)


def expect_copies(values: Iterable[Any], owner: object) -> None:
    """Prepare to copy these values many times while `owner` exists: their collections are then examined only once."""
    fresh = {id(value): value for value in values if type(value) not in IMMUTABLE_TYPES and id(value) not in _examined}
    _examined.update({key: {} for key in fresh})
    weakref.finalize(owner, _forget, fresh).atexit = False  # which also keeps the ids from being reused


def _forget(keys: Iterable[int]) -> None:
    for key in keys:
        del _examined[key]


def copy_value(value: Any) -> Any:
    """Return an equal value that shares nothing mutable with this one, or between its own parts.

    Raises:
        ValueError: it is too large or too deep to be sent to a worker, too.
    """
    return _Copying(copy_array, _copy_inner_array, _examined.get(id(value))).copy(value, 0)


def _copy_for_reading(value: Any) -> Any:
    """As `copy_value`, but arrays become read-only views, which cost nothing."""
    return _Copying(_view_read_only, _view_read_only, None).copy(value, 0)


def _copy_inner_array(array: Any) -> Any:
    """An activity may fill a writable array again and return it in a new object, so nothing is kept of it."""
    return array.copy(order="K") if array.flags.writeable else copy_array(array)


def _view_read_only(array: Any) -> Any:
    view = array.view()
    view.flags.writeable = False
    return view


def _find_shortcut(collection: Any, *, is_column: bool = False) -> _Function | None:
    """A function that copies a list, tuple or dict without looking at its items; None if they are too irregular."""
    items = collection.values() if type(collection) is dict else collection
    kinds = set(map(type, items))
    if are_flat(items, kinds):
        return copy.copy
    if type(collection) is not list or kinds not in ({dict}, {list}):
        return None
    if are_immutable(chain.from_iterable(map(dict.values, items) if dict in kinds else items)):
        copy_row: _Function = dict.copy if dict in kinds else list.copy
        return lambda rows: list(map(copy_row, rows))
    return None if is_column or list in kinds else _find_table_shortcut(collection)


def _find_table_shortcut(table: list[dict[str, Any]]) -> _Function | None:
    """The same for a table in which some columns hold collections."""
    columns: dict[str, _Function] = {}
    for name in {name for row in table for name, cell in row.items() if type(cell) not in IMMUTABLE_TYPES}:
        cells = [row[name] for row in table if name in row]
        if len(cells) < len(table) or (shortcut := _find_shortcut(cells, is_column=True)) is None:
            return None
        columns[name] = shortcut

    def copy_table(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        copies = list(map(dict.copy, rows))
        for name, copy_column in columns.items():
            for row, cell in zip(copies, copy_column([row[name] for row in rows]), strict=True):
                row[name] = cell
        return copies

    return copy_table


class _Copying:
    """Copies one value.

    Args:
        copy_array, copy_inner_array: copy the arrays that the script holds, and those inside a controller's objects.
        shortcuts: remembers those of its collections by id, unless it is None.
    """

    __slots__ = ("_copy_array", "_copy_inner_array", "_count", "_shortcuts")

    def __init__(
        self, copy_array: _Function, copy_inner_array: _Function, shortcuts: dict[int, _Function | None] | None
    ) -> None:
        self._copy_array = copy_array
        self._copy_inner_array = copy_inner_array
        self._shortcuts = shortcuts
        self._count = 0

    def copy(self, value: Any, depth: int) -> Any:
        kind = type(value)
        if kind in IMMUTABLE_TYPES:
            return value
        self._count += 1
        check_nesting("an argument", depth, self._count)
        if kind is list or kind is tuple or kind is dict:
            return self._copy_collection(value, depth)
        if kind is getattr(sys.modules.get("numpy"), "ndarray", None):
            return self._copy_array(value)
        if kind is ItemStream:
            return ItemStream(value.items, lambda item: copy_value(value.decode(item)))
        return self._copy_object(value, depth)

    def _copy_collection(self, value: Any, depth: int) -> Any:
        if self._shortcuts is None or len(value) < _REMEMBERED_ITEMS_MIN:
            shortcut = _find_shortcut(value)
        elif id(value) in self._shortcuts:
            shortcut = self._shortcuts[id(value)]
        else:
            shortcut = self._shortcuts[id(value)] = _find_shortcut(value)
        if shortcut is not None:
            return shortcut(value)
        if type(value) is dict:
            return {name: self.copy(item, depth + 1) for name, item in value.items()}
        return type(value)([self.copy(item, depth + 1) for item in value])

    def _copy_object(self, value: Any, depth: int) -> Any:
        if isinstance(value, msgspec.Struct):
            fields = ((name, self.copy(getattr(value, name), depth + 1)) for name in value.__struct_fields__)
            return replace_fields(value, fields)
        inner = _Copying(self._copy_inner_array, self._copy_inner_array, None)  # ids in an encoded form mean nothing
        if dataclasses.is_dataclass(type(value)) and value.__dataclass_params__.frozen:
            clone = copy.copy(value)
            for field in dataclasses.fields(value):
                object.__setattr__(clone, field.name, inner.copy(getattr(value, field.name), depth + 1))
            return clone
        if (wire := find_wire_type(type(value))) is not None:
            return wire.decode(inner.copy(wire.encode(value), depth + 1))
        if is_container(value):
            with contextlib.suppress(Exception):  # any class may refuse to be copied, in its own way
                return copy.deepcopy(value)
        return value  # not a value of a script, but a model or a connection that one call passes to the next
