"""Combine a process's controllers into one offer, and map each activity to its code.

Each name has one owner. If two controllers claim it, building the registry fails and names both, rather than failing
only the script that uses it. The registry of installed controllers instead skips and reports faulty ones.
"""

import importlib
import inspect
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from meshwit.codec import Codec, WireType
from meshwit.lang.offer import Activity, Form, Offer, Operator, Parameter
from meshwit.lang.types import CollectionType, ScriptType
from meshwit.lang.value_conversion import WIRE_TYPES, DeepConversion
from meshwit.plugins.argument_copies import protect_arguments
from meshwit.plugins.context import InlineContext
from meshwit.plugins.controller import Controller, Implementation, read_controller
from meshwit.plugins.packages import ControllerPackage, installed_packages, package_of
from meshwit.plugins.programs.locations import command_of
from meshwit.plugins.requires import programs_in
from meshwit.plugins.structs import StructType, constructor, records_in
from meshwit.requirements.installed_programs import PROGRAM
from meshwit.version import __version__

OWN = "meshwit.plugins."
"""Controllers that ship with meshwit. Their results have the declared types, and they never change their arguments."""


class ControllerClash(Exception):  # noqa: N818 - the name says it
    """Two controllers claim the same name."""


class Registry:
    """Controllers by reference (`module:class`), with their types, activities and operators.

    Args:
        controllers: the first one that claims a name owns it.
        faults: if given, a faulty controller is left out, and a sentence about it added here by its reference; so are
            activities with types that no controller declares.
        packages: those that the controllers were loaded from; by default the ones installed when they are asked for.

    Attributes:
        offer: the offer that scripts are compiled against.
        owners: activity or type name -> reference of its controller.

    Raises:
        ControllerClash: two controllers claim one name.
        TypeError: a controller cannot be read.
    """

    def __init__(
        self,
        controllers: Iterable[Controller],
        faults: dict[str, str] | None = None,
        packages: Mapping[str, ControllerPackage] | None = None,
    ) -> None:
        self.controllers: dict[str, Controller] = {}
        self.owners: dict[str, str] = {}
        self.implementations: dict[tuple[str, int], Implementation] = {}
        self._packages = packages
        parts: dict[str, _Part] = {}
        for controller in controllers:
            reference = reference_of(controller)
            if reference in parts:
                continue
            try:
                part = _read(controller, {id(kind) for part in parts.values() for kind in part.types})
                self._claim(part.names(), reference)
            except Exception as reason:
                if faults is None:
                    raise
                faults[reference] = f"the controller {reference} is disabled until it is fixed: {reason}"
                continue
            parts[reference] = part
        if faults is not None:
            self._remove_untyped(parts, faults)
        self.controllers = {reference: part.controller for reference, part in parts.items()}
        types = [kind for part in parts.values() for kind in part.types]
        activities = [one for part in parts.values() for one in part.activities]
        operators = [one for part in parts.values() for one in part.operators]
        aliases: dict[str, str] = {}
        immutable = {kind.name for kind in types if kind.is_immutable}
        for reference, part in parts.items():
            aliases |= part.aliases
            self.implementations |= part.implementations
            if not reference.startswith(OWN):
                self._protect_arguments(part, immutable)
        for kind in types:
            if kind.collection:
                self._add_collection(kind, activities)
        inline = {one.name for one in activities if one.inline or one.light}
        functions = {
            key: self._inline_function(key[0], code) if key[0] in inline else code.function
            for key, code in self.implementations.items()
        }
        self.offer = Offer(
            types, activities, operators, functions, aliases, (each.script_hints for each in self.controllers.values())
        )
        WIRE_TYPES.update({wire.python_type: wire for wire in self.wire_types()})
        for kind in types:
            if isinstance(kind, StructType):
                kind.learn_field_types(self.offer.types)
        if packages is None:  # discovery names the packages, so the caller has chosen these controllers
            self.offer.controllers = dict(self.controllers)

    def _protect_arguments(self, part: _Part, immutable: Container[str]) -> None:
        for activity in part.activities:
            for index, form in enumerate(activity.forms):
                if not isinstance((code := part.implementations[activity.name, index]).function, type):  # a constructor
                    self.implementations[activity.name, index] = protect_arguments(code, form, immutable)

    def is_third_party(self, activity: Activity) -> bool:
        """Whether an activity runs code that meshwit does not ship."""
        code = self.implementations.get((activity.name, 0))
        return not activity.controller.startswith(OWN) or (code is not None and code.calls_function)

    def _inline_function(self, name: str, code: Implementation) -> Callable[..., Any]:
        """The function of an inline or light activity, with its context bound and a third party's result checked.

        Other results are checked where they are computed.
        """
        function, at, context = code.function, code.context_at, InlineContext()
        is_constructor = isinstance(function, type)  # the script has converted the fields of its record
        returns = None if is_constructor or self.owners.get(name, OWN).startswith(OWN) else code.returns
        if returns is None and at is None:
            return function

        def call(*values: Any) -> Any:
            result = function(*values) if at is None else function(*values[:at], context, *values[at:])
            if returns is None:
                return result
            kind = self.offer.types[returns]
            result = kind.adopt(result, None)
            return DeepConversion(None).convert(result) if kind.holds_any else result

        # See `lang.runtime.run_warnings`. The checker evaluates a type's constructor only if it cannot warn.
        call.warns = at is not None or f"type {name}" not in self.owners  # type: ignore[attr-defined]
        return call

    def _add_collection(self, element: ScriptType, activities: list[Activity]) -> None:
        """Adds the constructor of a collection type."""
        kind = CollectionType(element)
        doc = f"A collection of {element.name} values, from an array."
        owner = self.owners[f"type {element.name}"]
        form = Form((Parameter("values", "Array"),), kind.name)
        for name in (kind.name, *kind.aliases):
            activities.append(Activity(name, (form,), owner, doc=doc, inline=True))
            self.implementations[name, 0] = Implementation(kind.literal, None, kind.name)

    def _claim(self, names: Sequence[str], reference: str) -> None:
        """Make a controller the owner of all these names, or of none. Raises ControllerClash."""
        for name in names:
            owner = self.owners.get(name, reference)
            if owner != reference:
                raise ControllerClash(f"`{name}` is claimed by two controllers, {owner} and {reference}: uninstall one")
        self.owners |= dict.fromkeys(names, reference)

    def _remove_untyped(self, parts: dict[str, _Part], faults: dict[str, str]) -> None:
        """Remove activities that use a type which no controller declares: no script could call them."""
        known = {name for part in parts.values() for name in part.type_names()}
        for reference, part in parts.items():
            unknown = {one.name: sorted(types_in(one) - known) for one in part.activities}
            wrong = {name: types[0] for name, types in unknown.items() if types}
            if wrong:
                faults[reference] = untyped_text(reference, wrong)
                parts[reference] = part.without(wrong)
                for name in {*part.names()} - {*parts[reference].names()}:
                    del self.owners[name]

    def untyped(self) -> list[str]:
        """Messages about activities that cannot be called because no controller declares their types."""
        wrong: dict[str, dict[str, str]] = {}
        for name, one in self.offer.activities.items():
            for unknown in sorted(types_in(one) - self.offer.types.keys())[:1]:
                wrong.setdefault(one.controller, {})[name] = unknown
        return [untyped_text(reference, types) for reference, types in wrong.items()]

    @property
    def packages(self) -> Mapping[str, ControllerPackage]:
        """The installed distributions that the controllers come from, by import package."""
        return installed_packages() if self._packages is None else self._packages

    def usable(self) -> dict[str, Mapping[str, object]]:
        """The controllers whose activities this device can run, each with the capabilities that it found here."""
        found = {name: one.found_here() for name, one in self.controllers.items() if not one.missing()}
        programs = self._programs()
        return {
            name: {**capabilities, **programs.get(name, {})}
            for name, capabilities in found.items()
            if capabilities is not None
        }

    def _programs(self) -> dict[str, dict[str, object]]:
        """The installed programs that activities of each controller require, as capabilities."""
        found: dict[str, dict[str, object]] = {}
        for one in self.offer.activities.values():
            for program in programs_in(one.requires):
                if command_of(program) is not None:
                    found.setdefault(one.controller, {})[PROGRAM + program] = True
        return found

    def list_type_owners(self, names: Iterable[str]) -> list[str]:
        """The controllers that declare these types, the types of their items, and those of the fields of records."""
        owners: dict[str, None] = {}
        pending = list(names)
        for name in pending:
            kind = self.offer.types.get(name)
            if isinstance(kind, CollectionType):
                kind = kind.element_type
            if kind is not None:
                owners[self.owners[f"type {kind.name}"]] = None
            if isinstance(kind, StructType):
                pending += sorted({member.type for member in kind.members.values()}.difference(pending))
        return list(owners)

    def wire_types(self) -> list[WireType]:
        """The encodings of all types between processes."""
        return [kind.wire for kind in self.offer.types.values() if kind.wire is not None]

    def codec(self, *more: WireType) -> Codec:
        """A codec for all types, plus `more` types such as blobs, which are sent by reference."""
        return Codec([*self.wire_types(), *more])


def reference_of(controller: Controller) -> str:
    """The name of a controller between peers: `module:class`."""
    return f"{type(controller).__module__}:{type(controller).__qualname__}"


class _Part(NamedTuple):
    """A controller as it was read, before it is joined with others."""

    controller: Controller
    types: list[ScriptType]
    activities: list[Activity]
    implementations: dict[tuple[str, int], Implementation]
    aliases: dict[str, str]
    operators: list[Operator]

    def names(self) -> list[str]:
        """The names that it claims: types, constructors of their collections, activities and aliases."""
        names = [f"type {kind.name}" for kind in self.types]
        for kind in self.types:
            if kind.collection:
                collection = CollectionType(kind)
                names += [collection.name, *collection.aliases]
        return [*names, *(one.name for one in self.activities), *self.aliases]

    def type_names(self) -> Iterator[str]:
        """The names of its types and their collections, with aliases."""
        for kind in self.types:
            for script_type in (kind, CollectionType(kind)) if kind.collection else (kind,):
                yield from (script_type.name, *script_type.aliases)

    def without(self, names: Container[str]) -> _Part:
        """The same without these activities."""
        return self._replace(
            activities=[one for one in self.activities if one.name not in names],
            implementations={key: code for key, code in self.implementations.items() if key[0] not in names},
            aliases={alias: name for alias, name in self.aliases.items() if name not in names},
            operators=[one for one in self.operators if one.activity not in names],
        )


def types_in(activity: Activity) -> set[str]:
    """The types of parameters and results."""
    parameters = {parameter.type for form in activity.forms for parameter in form.parameters}
    return parameters | {form.returns for form in activity.forms if form.returns is not None}


def untyped_text(reference: str, types: Mapping[str, str]) -> str:
    """A message for a controller's author about activities with undeclared types."""
    return f"{', '.join(types)} of {reference} cannot be called: no controller declares the type " + (
        f"{' and '.join(dict.fromkeys(types.values()))}; put it into `types` of the class"
    )


def _read(controller: Controller, known: Container[int]) -> _Part:
    """Read a controller; `known` are ids of types that others have. Raises TypeError."""
    activities, implementations, aliases, symbols = read_controller(controller)
    types = list(controller.types)
    for kind in _records_of(controller):
        if id(kind) not in known and kind not in types:
            types.append(kind)
            if all(one.name != kind.name for one in activities):
                made, function = constructor(kind, reference_of(controller))
                activities.append(made)
                implementations[kind.name, 0] = Implementation(function, None, kind.name)
    operators = list(controller.operators)
    for signature, name in symbols.items():
        symbol, left, right = signature.split()
        forms = next(one for one in activities if one.name == name).forms
        form = next(one for one in forms if [each.type for each in one.parameters[:2]] == [left, right])
        operators.append(Operator(symbol, left, right, form.returns or "Object", activity=name))
    return _Part(controller, types, activities, implementations, aliases, operators)


def _records_of(controller: Controller) -> Iterator[StructType]:
    """The records that the activities of a controller take and return."""
    if not reference_of(controller).startswith(OWN):
        for method, _ in controller.declared():
            signature = inspect.signature(method, eval_str=True)
            for hint in (signature.return_annotation, *(one.annotation for one in signature.parameters.values())):
                yield from records_in(hint).values()


def load_controller(reference: str) -> Controller:
    """The controller named `module:class`. Raises ImportError or TypeError with the reference."""
    module, _, qualname = reference.partition(":")
    if module == "__main__":
        raise ImportError(
            f"the controller {qualname} is defined in the started file, which worker processes cannot import: "
            "move it into a module of its own, and import it from there"
        )
    found: Any = importlib.import_module(module)
    for part in qualname.split("."):
        found = getattr(found, part)
    if not (isinstance(found, type) and issubclass(found, Controller)):
        raise TypeError(f"{reference} is not a controller: it must be a subclass of meshwit.plugins.Controller")
    make: Callable[[], Controller] = found
    return make()


def controller_versions(registry: Registry) -> dict[str, str]:
    """Return the version of each controller by its reference (`module:class`).

    Built-in controllers have the version of meshwit, and those that are not installed as a package have "0".

    An entry point may name a class in a module that only imports it, so the package decides which distribution it
    belongs to. The versions are those that the registry was loaded from, also after an upgrade.
    """
    installed = {package: found.version for package, found in registry.packages.items()}
    installed[package_of(__name__)] = __version__
    return {one: installed.get(package_of(one), "0") for one in registry.controllers}
