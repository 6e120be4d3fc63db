"""Records: script types with named fields.

    class Frame(ScriptRecord):
        number: Int
        samples: Int = 16

gives scripts the type `Frame`, the members `Number` and `Samples`, and the constructor `Frame(3, samples: 32)`, once
an activity takes or returns one. Fields are annotated like activity parameters; an optional one ends in `| None`.
Values are serialized as a list of fields and validated on arrival.

`StructType` builds such a type from any frozen struct.
"""

import inspect
import operator
from collections.abc import Mapping
from typing import Any, TypeAliasType, get_args, get_type_hints

import msgspec

from meshwit.codec import CodecError, WireType
from meshwit.lang.offer import Activity, Form, Parameter
from meshwit.lang.types import Member, ScriptType
from meshwit.lang.value_conversion import DeepConversion, replace_fields
from meshwit.lang.value_text import TYPES_OF_RECORDS, quote_text
from meshwit.plugins.annotations import Script, read_annotation


class ScriptRecord(msgspec.Struct, frozen=True):
    """Base of records. The name of the class is that of the script type."""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        cls.__script__ = Script(cls.__name__)  # type: ignore[attr-defined]


class StructType(ScriptType):
    """A script type whose values are the instances of one frozen struct.

    Args:
        name: as scripts write it.
        python_type: the struct; its fields become members, `number_of_rows` as `NumberOfRows`.
        literal_forms: the written form of a value, for error messages.

    Raises:
        TypeError: the annotation of a field is unknown to the language.
    """

    holds_any = True

    def __init__(self, name: str, python_type: type[msgspec.Struct], literal_forms: str = "") -> None:
        self.name = name
        self.python_type = python_type
        self.literal_forms = literal_forms or f"{name}(...)"
        self._hints = hints = get_type_hints(python_type, include_extras=True)
        self._fields = tuple(field.name for field in msgspec.structs.fields(python_type))
        self.members = {
            member_name(field): Member(_type_name(name, field, hints[field]), operator.attrgetter(field))
            for field in self._fields
        }
        self._by_name = {_normalize_name(field): field for field in self._fields}
        self._records = {field: record for field in self._fields if (record := _record_in(hints[field])) is not None}
        self._field_types: dict[str, ScriptType] = {}
        TYPES_OF_RECORDS[python_type] = self
        self.wire = WireType(name, python_type, self._encode, self._decode)

    def holds(self, value: object) -> bool:
        """True if the value is an instance of the struct."""
        return isinstance(value, self.python_type)

    def learn_field_types(self, types: Mapping[str, ScriptType]) -> None:
        """Look up the script types of the fields, which only a registry knows."""
        for field in self._fields:
            if (kind := types.get(self.members[member_name(field)].type)) is not None:
                self._field_types[field] = kind

    def adopt(self, value: object, blobs: Any) -> object:
        """Convert each field as the result of an activity. Raises ValueError."""
        value = self.coerce(value)
        kind = TYPES_OF_RECORDS.get(type(value))
        if kind is not self and isinstance(kind, StructType):  # a subclass that is a script type itself
            return kind.adopt(value, blobs)
        return replace_fields(value, ((each, self._adopt_field(value, each, blobs)) for each in self._fields))

    def _adopt_field(self, record: object, field: str, blobs: Any) -> object:
        """The annotation has the last word, as on arrival. It may differ from its script type: `int` has no limits."""
        value, hint, refusal = getattr(record, field), self._hints[field], ""
        if value is not None and field in self._field_types:
            try:
                return msgspec.convert(self._field_types[field].adopt(value, blobs), hint)
            except (ValueError, msgspec.ValidationError) as reason:
                refusal = str(reason)
        try:
            return msgspec.convert(DeepConversion(blobs).convert(value), hint)
        except msgspec.ValidationError as reason:
            raise ValueError(f"field `{field}`: {refusal or reason}") from None

    def literal(self, value: object) -> object:
        """Also accepts a dict keyed by field or member name, as in JSON parameters. Raises ValueError."""
        if not isinstance(value, dict):
            return self.coerce(value)
        given: dict[str, object] = {}
        for name, part in value.items():
            field = self._by_name.get(_normalize_name(str(name)))
            if field is None:
                raise ValueError(f"{self.name} has no field `{name}`: it has {', '.join(self._fields)}")
            record = self._records.get(field)
            given[field] = part if record is None else _convert(part, record)
        try:
            return msgspec.convert(given, self.python_type)
        except msgspec.ValidationError as reason:
            raise ValueError(f"{self.name}: {reason}") from None

    def text(self, value: Any) -> str:
        """The value with its members, as a script could name them."""
        values = ((field, getattr(value, field)) for field in self._fields)
        shown = (
            f"{member_name(field)}: {quote_text(held, TYPES_OF_RECORDS.get(type(held)))}" for field, held in values
        )
        return f"{self.name}({', '.join(shown)})"

    def _encode(self, value: Any) -> object:
        return [getattr(value, field) for field in self._fields]

    def _decode(self, data: Any) -> object:
        # Fields that an older version of the type lacks take their defaults. Further ones must not be dropped.
        if len(data) > len(self._fields):
            raise CodecError(
                f"{self.name} has {len(self._fields)} fields here, and {len(data)} were received: another "
                "version made it"
            )
        return msgspec.convert(dict(zip(self._fields, data, strict=False)), self.python_type)


def records_in(annotation: Any) -> dict[str, StructType]:
    """The types of the records in an annotation, and of those in their fields, by name."""
    found: dict[str, StructType] = {}
    pending = [annotation]
    while pending:
        each = pending.pop()
        if isinstance(each, type) and issubclass(each, ScriptRecord) and each.__name__ not in found:
            kind = TYPES_OF_RECORDS.get(each) or StructType(each.__name__, each)
            assert isinstance(kind, StructType)
            found[kind.name] = kind
            pending += get_type_hints(each, include_extras=True).values()
        pending += _list_parts(each)
    return found


def constructor(kind: StructType, controller: str) -> tuple[Activity, type[msgspec.Struct]]:
    """The activity that makes a record of its fields."""
    fields = msgspec.structs.fields(kind.python_type)
    hints = get_type_hints(kind.python_type, include_extras=True)
    parameters = tuple(
        Parameter(
            one.name,
            _type_name(kind.name, one.name, hints[one.name]),
            optional=not one.required,
            default=None if one.default is msgspec.NODEFAULT else one.default,
        )
        for one in fields
    )
    doc = inspect.getdoc(kind.python_type) or f"A {kind.name}."
    return Activity(kind.name, (Form(parameters, kind.name),), controller, doc=doc, inline=True), kind.python_type


def member_name(field: str) -> str:
    """The name of the member for a field: `NumberOfRows` for `number_of_rows`."""
    return "".join(part.capitalize() for part in field.split("_"))


def _normalize_name(name: str) -> str:
    return name.replace("_", "").casefold()


def _record_in(hint: Any) -> StructType | None:
    """The type of the records that an annotation holds, also in a list or beside None."""
    found = TYPES_OF_RECORDS.get(hint) if isinstance(hint, type) else None
    return found if isinstance(found, StructType) else next(filter(None, map(_record_in, _list_parts(hint))), None)


def _list_parts(hint: Any) -> tuple[Any, ...]:
    return (hint.__value__,) if isinstance(hint, TypeAliasType) else get_args(hint)


def _convert(value: object, record: StructType) -> object:
    """Convert dicts to records, including inside lists."""
    if isinstance(value, list):
        return [_convert(each, record) for each in value]
    return record.literal(value) if isinstance(value, dict) else value


def _type_name(owner: str, field: str, annotation: Any) -> str:
    mark = read_annotation(annotation, result=True)
    if not isinstance(mark, Script):
        raise TypeError(f"{owner}.{field}: {annotation!r} is not a script type")
    return mark.name
