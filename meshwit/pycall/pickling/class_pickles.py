"""Completes cloudpickle's form of a class that is pickled by value.

cloudpickle creates an empty class and then sets its attributes. That loses what only takes effect at creation, the
state of enum members, and deferred annotations.
"""

import sys
import typing
from collections.abc import Callable
from enum import EnumType
from functools import partial, singledispatchmethod, wraps
from types import MemberDescriptorType, resolve_bases
from typing import Any, Final

from meshwit.lazy import lazy_module
from meshwit.pycall.pickling.function_globals import renew_lock

annotationlib = lazy_module("annotationlib")
MEMBERS: Final = "members"
"""Key of the attributes of enum members, in the second part of the state of a class."""
_SET_BY_ENUM: Final = ("_name_", "_value_", "_sort_order_", "_inverted_", "__objclass__")


def complete_class(
    kind: type,
    arguments: tuple[Any, ...],
    state: tuple[dict[str, Any], dict[str, Any]],
    is_copyable: Callable[[object], bool],
) -> None:
    """Amend the arguments that create a class, and its state, in place."""
    body, (attributes, extras) = arguments[3], state
    if isinstance(kind, EnumType):
        members: dict[str, Any] = dict(kind.__members__)
        for name, member in members.items():
            body[name] = member.value  # aliases too
            attributes.pop(name, None)
            own = {key: renew_lock(value) for key, value in vars(member).items() if key not in _SET_BY_ENUM}
            if own := {key: value for key, value in own.items() if is_copyable(value)}:
                extras.setdefault(MEMBERS, {})[name] = own
    elif not issubclass(kind, tuple | dict):  # `NamedTuple` and `TypedDict` restrict their bodies
        if "__slots__" in vars(kind) and type(kind).__module__ in ("builtins", "abc"):
            body["__slots__"] = vars(kind)["__slots__"]
            for name, value in vars(kind).items():
                if type(value) is MemberDescriptorType:
                    attributes.pop(name, None)
        if any(_has_own_hook(base) for base in kind.__mro__[1:]):
            body |= {name: value for name, value in attributes.items() if name[:2] != "__" and _is_literal(value)}
    if vars(kind).get("__annotate_func__"):
        attributes["__annotations__"] = annotations_of(kind)


def make_class_without_hooks(make: Callable[..., type], *arguments: Any) -> type:
    """Create a class without the hooks that need its keywords. What they did is in the attributes that follow."""
    hooks = {owner: vars(owner)["__init_subclass__"] for owner in list_keyword_hooks(arguments[2])}
    try:
        for owner in hooks:
            type.__delattr__(owner, "__init_subclass__")
        return make(*arguments)
    finally:
        for owner, hook in hooks.items():
            type.__setattr__(owner, "__init_subclass__", hook)


def list_keyword_hooks(bases: tuple[Any, ...]) -> list[type]:
    """The main module's ancestors whose `__init_subclass__` names keywords. No class remembers their values."""
    owners = filter(_has_own_hook, (owner for base in resolve_bases(bases) for owner in base.__mro__))
    codes = {owner: getattr(owner.__init_subclass__, "__code__", None) for owner in owners}
    return [owner for owner, code in codes.items() if code and code.co_argcount + code.co_kwonlyargcount > 1]


def reuse_known_classes(module: Any) -> None:
    """Make cloudpickle look for a class before it creates one. Its discarded copies would show in `__subclasses__`."""
    inner = module.cloudpickle
    create = inner._make_skeleton_class

    @wraps(create)
    def make_class(*arguments: Any) -> Any:
        known = inner._DYNAMIC_CLASS_TRACKER_BY_ID.get(arguments[4] or "")
        return create(*arguments) if known is None else known

    inner._make_skeleton_class = make_class


def annotations_of(owner: Any) -> dict[str, Any]:
    """The annotations of a class or function; as strings if deferred ones use names that are not defined."""
    try:
        return dict(owner.__annotations__)
    except NameError:
        return dict(annotationlib.get_annotations(owner, format=annotationlib.Format.STRING))


def _has_own_hook(base: type) -> bool:
    """True if user code inspects new subclasses of `base`, as a registry does."""
    return base.__module__ == "__main__" and "__init_subclass__" in vars(base)


def _is_literal(value: object) -> bool:
    """True for a value that cannot refer to its class, which does not exist yet."""
    parts = value if isinstance(value, tuple | list | set | frozenset) else [value]
    return all(type(each) in (str, bytes, int, float, bool, type(None)) for each in parts)


def _reduce_dispatching_method(value: Any) -> tuple[Any, ...]:
    return singledispatchmethod, (value.func,), {"dispatcher": value.dispatcher}


def _reduce_forward_reference(value: Any) -> tuple[Any, ...]:
    return type(value), (value.__forward_arg__,)  # without all the globals that it holds


def _reduce_typing_object(value: Any) -> Any:
    """pickle refers to these by name, which fails for those of the main module and for type parameters."""
    name, module = value.__name__, value.__module__
    if module != "__main__" and getattr(sys.modules.get(module), name, None) is value:
        return name
    if type(value) is typing.NewType:
        return typing.NewType, (name, value.__supertype__), {"__module__": module}
    if type(value) in (typing.ParamSpec, typing.TypeVarTuple):
        return type(value), (name,)
    alias_type: Callable[..., Any] = type(value)
    return partial(alias_type, type_params=value.__type_params__), (name, _alias_value(value))


def _alias_value(alias: Any) -> Any:
    """The value of a `type` statement; `Any` if it is recursive or undefined, since an alias cannot be built so."""
    seen, pending = {id(alias)}, []
    try:
        pending.append(alias.__value__)
        for part in pending:
            if part is alias:
                return Any
            if part is not None and id(part) not in seen:
                seen.add(id(part))
                if type(part) is type(alias):
                    pending.append(part.__value__)
                pending += [typing.get_origin(part), *getattr(part, "__args__", ())] if typing.get_args(part) else []
    except NameError:
        return Any
    return pending[0]


def class_reducers() -> dict[type, Callable[[Any], Any]]:
    """Return reducers for the descriptors and annotations that neither pickle nor cloudpickle can send."""
    kinds: tuple[Any, ...] = typing.NewType, typing.ParamSpec, typing.TypeVarTuple, typing.TypeAliasType
    return {
        singledispatchmethod: _reduce_dispatching_method,
        typing.ForwardRef: _reduce_forward_reference,
        **dict.fromkeys(kinds, _reduce_typing_object),
    }
