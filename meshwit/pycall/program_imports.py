"""The installed modules that a Python caller has imported, and those of them that its calls need. Core.

A template imports only what calls need. A program that plots its results must not make every device fetch and import
the plotting library. The names in a call's pickle show the need, without loading it.
"""

import re
import zlib
from collections.abc import Iterable
from typing import Final

import msgspec

from meshwit.codec import Buffer

SEARCHED_BYTES_MAX: Final = 256 * 1024
"""Of each buffer. A pickle names its function before its data."""
_PACKED_BYTES_MAX: Final = 16 << 20
_SHORT_STRING: Final = re.compile(rb"\x8c([\x01-\xff])(?=([A-Za-z_][\w.]*))")
"""The opcode SHORT_BINUNICODE of pickle, its length, and at least that string."""


class ProgramImports(msgspec.Struct, frozen=True):
    """What a template may import for a caller.

    Attributes:
        loaded: the installed modules that the caller has loaded, and that do not depend on what it did before.
        stated: those of them that its own code names in an import, in the order in which it has loaded them.
        by_own_package: the installed packages that importing one of its own modules or packages loads.
        always: the packages that each of its processes loads before any call.
        for_effects: the packages that its main file imports for their effects, each with those that bring it along;
            see `MainImport`.
        own_path: the entries of its module path that hold its own code.
    """

    loaded: frozenset[str] = frozenset()
    stated: tuple[str, ...] = ()
    by_own_package: dict[str, frozenset[str]] = {}
    always: frozenset[str] = frozenset()
    own_path: tuple[str, ...] = ()
    for_effects: dict[str, tuple[str, ...]] = {}

    def pack(self) -> bytes:
        """Return the form that `CallerContext.program_imports` has."""
        return zlib.compress(msgspec.msgpack.encode(self), 1)

    @classmethod
    def unpack(cls, packed: bytes) -> ProgramImports:
        """Decode a caller's field. One that is empty or invalid allows no imports."""
        try:
            return msgspec.msgpack.decode(zlib.decompressobj().decompress(packed, _PACKED_BYTES_MAX), type=cls)
        except zlib.error, msgspec.MsgspecError:
            return cls()

    def find_packages(self, names: Iterable[str]) -> frozenset[str]:
        """Return the installed packages that loading a pickle with these strings imports."""
        packages = set(self.always)
        for name in names:
            packages.update([name_package(name)] if name in self.loaded else ())
            packages.update(self.by_own_package.get(name_package(name), ()))
        while added := {name for name, bases in self.for_effects.items() if packages.intersection(bases)} - packages:
            packages |= added
        return frozenset(packages)

    def find_needed(self, pickles: Iterable[Buffer]) -> tuple[str, ...]:
        """Return the modules that a template should import for calls like these."""
        names = list_names(pickles)
        packages = self.find_packages(names)
        stated = [module for module in self.stated if name_package(module) in packages]
        return (*stated, *sorted(self.loaded.intersection(names).difference(stated)))


def list_names(pickles: Iterable[Buffer]) -> set[str]:
    """Return the strings in pickles that could be the names of modules."""
    found = (pair for data in pickles for pair in _SHORT_STRING.findall(bytes(memoryview(data)[:SEARCHED_BYTES_MAX])))
    return {text[: size[0]].decode("ascii") for size, text in found}


def name_package(module: str) -> str:
    """Return the top-level package of a module."""
    return module.partition(".")[0]
