"""A caller's packages as a job takes them along: the metadata of all, and wheels of those that other devices lack."""

import io
import tempfile
import zipfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from meshwit.environments.caller import package_folders
from meshwit.environments.descriptions import (
    THIS_PYTHON,
    BuildError,
    CallerPython,
    PackagePin,
    PinnedPackages,
    PinQuery,
)
from meshwit.environments.inventory import Inventory, inventory_of
from meshwit.environments.recipes import wheel_name

_METADATA: Final = ("METADATA", "PKG-INFO", "RECORD", "WHEEL", "INSTALLER", "direct_url.json", "top_level.txt")
_WHEELS: Final = "wheels.json"


def pin_portable(python: CallerPython, modules: Iterable[str]) -> list[PackagePin]:
    """Return the packages that these modules of a caller on this device need, as far as they can become wheels."""
    pinned = inventory_of(python.folders).pin_packages(modules, python.declared.requirements, {})
    return [pin for pin in pinned.pins if pin.tags]


def list_lacking(pins: Iterable[PackagePin], python: str) -> list[str]:
    """Return the names of those that this device lacks for a version of Python, and whose wheels work here."""
    own = inventory_of(package_folders()).packages if python == THIS_PYTHON else {}

    def is_installed(pin: PackagePin) -> bool:
        here = own[pin.name].pin
        return here.has_contents_of(pin) if pin.is_private else here.public_version == pin.public_version

    return [pin.name for pin in pins if wheel_name(pin, python) and not (pin.name in own and is_installed(pin))]


def pack_metadata(inventory: Inventory, wheels: Mapping[str, tuple[str, int]]) -> bytes:
    """A reproducible archive; `wheels` are blobs by package. Raises OSError."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr(zipfile.ZipInfo(_WHEELS), msgspec.json.encode(wheels, order="sorted"))
        for package in inventory.packages.values():
            for file in filter(Path.is_file, (package.info / name for name in _METADATA)):
                entry = zipfile.ZipInfo(f"{package.info.name}/{file.name}")
                archive.writestr(entry, file.read_bytes(), zipfile.ZIP_DEFLATED, 1)
    return packed.getvalue()


def add_wheels(packed: memoryview, wheels: Mapping[str, tuple[str, int]]) -> bytes:
    """Return a copy of an archive from `pack_metadata` that also lists these wheels."""
    extended = io.BytesIO()
    with zipfile.ZipFile(io.BytesIO(packed)) as source, zipfile.ZipFile(extended, "w") as target:
        for entry in source.infolist():
            content = source.read(entry)
            if entry.filename == _WHEELS:
                content = msgspec.json.encode({**msgspec.json.decode(content), **wheels}, order="sorted")
            target.writestr(entry, content, compresslevel=1)
    return extended.getvalue()


def pin_sent(packed: memoryview, query: PinQuery) -> PinnedPackages:
    """Answer as the caller's device would."""
    with tempfile.TemporaryDirectory() as folder, zipfile.ZipFile(io.BytesIO(packed)) as archive:
        archive.extractall(folder)
        return Inventory([folder]).pin_packages(query.modules, query.requirements, query.markers)


def find_sent_wheel(packed: memoryview, pin: PackagePin) -> tuple[str, int]:
    """The blob of a package. Raises BuildError."""
    with zipfile.ZipFile(io.BytesIO(packed)) as archive:
        wheels = msgspec.json.decode(archive.read(_WHEELS), type=dict[str, tuple[str, int]])
    if pin.name not in wheels:
        raise BuildError(f"{pin.name} was not sent ahead")
    return wheels[pin.name]
