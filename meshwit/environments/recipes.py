"""Decides what an environment must contain on this device.

With the peer's version of Python, it is a layer over the peer's packages, and holds only what differs. So packages
that only this device has, and its own builds such as those for CUDA, stay in use.
"""

import hashlib
import os
import re
import sys
from collections.abc import Iterable
from functools import cache
from importlib import metadata
from typing import Final

import msgspec
from packaging import tags
from packaging.markers import default_environment
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

import meshwit
from meshwit.environments.caller import package_folders
from meshwit.environments.descriptions import (
    THIS_PYTHON,
    BuildError,
    CallerPython,
    PackagePin,
    PinnedPackages,
    PinQuery,
)
from meshwit.environments.inventory import applicable_requirements, inventory_of

OLDEST_MINOR: Final = 14
"""As `requires-python` in `pyproject.toml`."""


class EnvironmentRecipe(msgspec.Struct, frozen=True):
    """All that determines an environment.

    Attributes:
        python: an interpreter, a version or a range of versions.
        version: its version as `THIS_PYTHON`; empty for a range.
        layers: folders that are searched after its own packages; they provide the `inherited` ones.
        runtime: the folder of the peer's meshwit, which its worker processes must run too; empty for commands.
        indexes: the caller's, which downloads must use too.
        index_packages: for some of them, the only packages of this recipe that they can provide.
    """

    python: str
    version: str
    layers: tuple[str, ...] = ()
    pins: tuple[PackagePin, ...] = ()
    unpinned: tuple[str, ...] = ()
    inherited: tuple[PackagePin, ...] = ()
    runtime: str = meshwit.__path__[0]
    indexes: tuple[str, ...] = ()
    index_packages: tuple[tuple[str, tuple[str, ...]], ...] = ()

    @property
    def key(self) -> str:
        """The name of its folder."""
        content = msgspec.structs.replace(self, inherited=self.inherited if self.unpinned else ())
        return hashlib.blake2b(msgspec.json.encode(content), digest_size=8).hexdigest()


def pin_query(caller: CallerPython, modules: Iterable[str], *, with_runtime: bool = False) -> PinQuery:
    """The query for these modules and the declared requirements; `with_runtime` adds what a worker process lacks."""
    markers = {name: str(value) for name, value in default_environment().items()}
    requirements = caller.declared.requirements
    if caller.version != THIS_PYTHON:
        number = caller.version.removesuffix("t")
        markers |= {"python_version": number, "python_full_version": f"{number}.99"}
        requirements += _runtime_requirements() if with_runtime else ()
    return PinQuery(caller.folders, tuple(sorted(modules)), requirements, markers)


def peer_suffices(caller: CallerPython, needed: PinnedPackages) -> bool:
    """True if a script can run in the peer's environment. As for calls, patch versions may differ."""
    own = inventory_of(package_folders())
    roots = [(each, own.packages.get(each.name)) for each in needed.pins if each.name in needed.roots]
    return (
        _allows(caller, THIS_PYTHON)
        and not own.pin_packages((), caller.declared.requirements, {}).unpinned
        and all(
            (here := own.packages.get(pin.name)) and here.pin.has_contents_of(pin) for pin in needed.pins if pin.source
        )
        and all(
            here and here.pin.public_version.split(".")[:2] == pin.public_version.split(".")[:2] for pin, here in roots
        )
    )


def recipe_for(
    caller: CallerPython, needed: PinnedPackages, *, is_local: bool, has_gpu: bool = False
) -> EnvironmentRecipe | None:
    """The recipe; None if it would equal the peer's environment. `is_local` if the caller is on this device.

    Raises:
        BuildError: the script allows no Python on which meshwit runs.
    """
    if not is_local:
        needed = msgspec.structs.replace(needed, pins=_choose_variant(needed.pins, has_gpu=has_gpu))
    recipe = _choose_packages(caller, needed, is_local=is_local)
    if caller.command:  # it needs a folder for its PATH, even if the peer has all packages
        recipe = msgspec.structs.replace(recipe, runtime="")
    elif recipe.version == THIS_PYTHON and not (is_local or recipe.pins or recipe.unpinned):
        return None
    names = package_names(recipe.pins, recipe.unpinned)
    limits = [(address, tuple(sorted(names & set(known)))) for address, known in sorted(caller.index_packages.items())]
    return msgspec.structs.replace(recipe, indexes=caller.indexes, index_packages=tuple(limits))


def package_names(pins: Iterable[PackagePin], requirements: Iterable[str]) -> set[str]:
    """Return the canonical names of these pins and requirements."""
    names = [*(pin.name for pin in pins), *(re.split(r"[^\w.-]", text.strip())[0] for text in requirements)]
    return set(map(canonicalize_name, names))


def _choose_variant(pins: tuple[PackagePin, ...], *, has_gpu: bool) -> tuple[PackagePin, ...]:
    """Builds for different hardware do not work together, so all come from the caller, or all are this device's."""
    installed = inventory_of(package_folders()).packages
    own = {pin.name: installed[pin.name].pin for pin in pins if pin.name in installed}
    family = [pin for pin in pins if pin.variant or (pin.name in own and own[pin.name].variant)]
    present = [own[pin.name] for pin in family if pin.name in own]
    if all(pin.name in own and own[pin.name].public_version == pin.public_version for pin in family):
        return pins
    callers, variant = max(pin.variant for pin in family), max((pin.variant for pin in present), default="")
    if not present:
        keeps_own = has_gpu and callers == "cpu"
    else:  # PyPI's builds for CUDA name no variant
        keeps_own = variant not in (callers, "cpu") and (has_gpu or bool(variant))
    chosen = {pin: msgspec.structs.replace(pin, is_exact=bool(wheel_name(pin, THIS_PYTHON))) for pin in family}
    for pin in family if keeps_own else ():
        version = f"{pin.public_version}+{variant}" if variant else pin.public_version
        chosen[pin] = PackagePin(pin.name, version, size=pin.size, is_exact=True)
    return tuple(chosen.get(pin, pin) for pin in pins)


def _choose_packages(caller: CallerPython, needed: PinnedPackages, *, is_local: bool) -> EnvironmentRecipe:
    if not _allows(caller, caller.version):  # its versions may not exist for another Python
        allowed = f"{caller.declared.requires_python},>=3.{OLDEST_MINOR}"
        if not any(_allows(caller, f"3.{minor}") for minor in range(OLDEST_MINOR, 50)):
            raise BuildError(  # the worker process imports meshwit
                f"the script needs Python {caller.declared.requires_python}, but meshwit needs 3.{OLDEST_MINOR} or "
                "later: change `requires-python`, or run it as a command with `meshwit exec`"
            )
        roots = [each.name for each in needed.pins if each.name in needed.roots and not each.is_private]
        declared = [
            str(each) for each in applicable_requirements(caller.declared.requirements, {}) if each.name != "meshwit"
        ]
        unpinned = tuple(sorted({*roots, *declared, *_runtime_requirements()}))
        return EnvironmentRecipe(allowed, "", unpinned=unpinned)
    if is_local:
        return EnvironmentRecipe(caller.executable, caller.version, caller.folders, (), needed.unpinned, needed.pins)
    if caller.version != THIS_PYTHON:
        return EnvironmentRecipe(caller.version, caller.version, (), needed.pins, needed.unpinned)
    own = inventory_of(package_folders())
    same = tuple(each for each in needed.pins if (here := own.packages.get(each.name)) and _is_same(here.pin, each))
    pins = tuple(each for each in needed.pins if each not in same)
    unpinned = own.pin_packages((), needed.unpinned, {}).unpinned
    extra = map(os.path.abspath, filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
    layers = (*extra, *package_folders())
    return EnvironmentRecipe(sys.executable, THIS_PYTHON, layers, pins, unpinned, same)


def wheel_name(pin: PackagePin, python: str) -> str:
    """The file name for the caller's copy of a package; empty if that does not run here under this version."""
    usable = sorted(str(tag) for each in pin.tags for tag in tags.parse_tag(each) & _supported_tags(python))
    return f"{pin.name.replace('-', '_')}-{pin.version}-{usable[0]}.whl" if usable else ""


def missing_wheels(pins: Iterable[PackagePin]) -> dict[str, str]:
    """The `wheel_name` of each usable package that this interpreter lacks, or has in an older version."""
    own = inventory_of(package_folders())
    lacking = (each for each in pins if not own.meets(Requirement(f"{each.name}>={each.public_version}")))
    return {each.name: name for each in lacking if (name := wheel_name(each, THIS_PYTHON))}


@cache
def _supported_tags(python: str) -> frozenset[tags.Tag]:
    version, abi = tuple(map(int, python.removesuffix("t").split("."))), f"cp{python.replace('.', '')}"
    return frozenset((*tags.cpython_tags(version, [abi]), *tags.compatible_tags(version, abi.removesuffix("t"))))


def _is_same(here: PackagePin, wanted: PackagePin) -> bool:
    if wanted.source:
        return here.has_contents_of(wanted)
    if wanted.is_exact or ("+" in wanted.version and not wanted.variant):
        return here.version == wanted.version
    is_other_build = wanted.is_private and here.tags == wanted.tags and here.digest != wanted.digest
    return here.public_version == wanted.public_version and not is_other_build


def _allows(caller: CallerPython, python: str) -> bool:
    allowed = SpecifierSet(caller.declared.requires_python)
    return any(f"{python.removesuffix('t')}.{patch}" in allowed for patch in range(50))


@cache
def _runtime_requirements() -> tuple[str, ...]:
    return tuple(
        str(each) for each in applicable_requirements(metadata.requires("meshwit") or (), {}) if each.name != "uv"
    )
