"""Hashes functions and arguments, with the same result in each run of a caller.

Pickles differ in the order of sets, the ids of classes, the names of notebook cells, and which strings are shared.
Other differences remain: equal values can get different fingerprints, but different values never get the same one.
"""

import hashlib
import pickle
import sys
from functools import cache
from operator import attrgetter
from types import CodeType, FunctionType
from typing import Any, Final

from meshwit.lazy import lazy_module
from meshwit.pycall.pickling.by_value import pickler_class
from meshwit.pycall.pickling.process_generators import generator_reducers

_cloudpickle = lazy_module("cloudpickle.cloudpickle")
_SCALARS: Final = frozenset({int, float, bool, type(None)})
_CODE_PARTS: Final = "argcount posonlyargcount kwonlyargcount flags code consts names varnames freevars cellvars name"
_describe_code: Final = attrgetter("co_exceptiontable", *(f"co_{name}" for name in _CODE_PARTS.split()))
_HASHED_NAMES: Final = {
    "meshwit.pycall.pickling.by_value": "meshwit.plugins.by_value",
    "meshwit.pycall.pickling.mapped_arrays": "meshwit.plugins.mapped_arrays",
}
"""The names that stored fingerprints have for the modules that rebuild arguments. With others, a named map would not
recognize its finished calls after an upgrade."""


class _Digest:
    def __init__(self) -> None:
        self.hash = hashlib.blake2b(digest_size=16)

    def write(self, data: bytes | pickle.PickleBuffer) -> None:
        self.hash.update(data.raw() if isinstance(data, pickle.PickleBuffer) else data)


def fingerprint_value(value: object) -> bytes:
    """16 bytes. Raises the errors of pickling."""
    digest = _Digest()
    if type(value) is tuple and _SCALARS.issuperset(map(type, value)):
        digest.write(pickle.dumps(value, 5))
    else:
        _canonical_pickler(pickler_class(tuple(generator_reducers().items())))(digest, protocol=5).dump(value)
    return digest.hash.digest()


def describe_sent_classes() -> dict[str, tuple[str, bytes]]:
    """The name and fingerprint of each class of the main module that has been pickled, by its id in pickles."""
    sent = list(_cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID.items())
    names = {key: name for key, kind in sent if _find_class(name := getattr(kind, "__qualname__", "")) is kind}
    return {key: (name, _fingerprint_class(name)) for key, name in names.items()}


def adopt_sent_classes(described: dict[str, tuple[str, bytes]]) -> None:
    """Make the results of another run instances of this run's classes, where those have not changed."""
    for key, (name, fingerprint) in described.items():
        if fingerprint and _fingerprint_class(name) == fingerprint:
            _cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID[key] = _find_class(name)


def _find_class(name: str) -> object:
    try:
        return attrgetter(name)(sys.modules["__main__"])
    except AttributeError:
        return None


def _fingerprint_class(name: str) -> bytes:
    try:
        return fingerprint_value(kind) if isinstance(kind := _find_class(name), type) else b""
    except Exception:  # pickle raises all kinds
        return b""


def _is_flat(value: Any) -> bool:
    """True if it cannot refer to a set that holds it."""
    return all(map(_is_flat, value)) if type(value) in (tuple, frozenset) else type(value) in {str, bytes, *_SCALARS}


@cache
def _canonical_pickler(base: Any) -> Any:
    class_ids = _cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID

    class Pickler(base):  # type: ignore[misc]
        def persistent_id(self, value: Any) -> object:
            kind = type(value)
            if kind is str:
                if value in class_ids:
                    return b"class"
                return b"str " + _HASHED_NAMES.get(value, value).encode(errors="surrogatepass")
            if kind.__module__ == "torch.storage" and kind.__name__.endswith("Storage"):  # its pickle holds its address
                torch, storage = sys.modules["torch"], getattr(value, "_untyped_storage", value)
                data = torch.empty(0, dtype=torch.uint8).set_(storage.cpu()).numpy()
                return ["storage", str(getattr(value, "dtype", "")), str(storage.device), data]
            if kind is CodeType:
                return ["code", *_describe_code(value)]
            if kind in (set, frozenset) and all(map(_is_flat, value)):
                return [kind.__name__, *sorted(map(fingerprint_value, value))]
            return ["tuple", *value] if kind is tuple and _is_flat(value) else None

        def reducer_override(self, value: Any) -> Any:
            if type(value).__module__.startswith("numba.") and hasattr(value, "_reduce_states"):
                # A compiled function is pickled with an id that is new in each process.
                parts = {name: part for name, part in value._reduce_states().items() if name != "uuid"}
                return str, (type(value).__name__,), parts
            reduced = super().reducer_override(value)
            if isinstance(reduced, tuple) and len(reduced) == 6 and isinstance(state := reduced[2], tuple):
                if isinstance(value, FunctionType):
                    state[1]["__globals__"] = sorted(state[1]["__globals__"].items())
                    state[1]["_cloudpickle_submodules"] = []
                elif isinstance(value, type):
                    for name in ("__firstlineno__", "__slotnames__"):
                        state[1][0].pop(name, None)
            return reduced

    return Pickler
