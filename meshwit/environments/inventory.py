"""Reads the distributions in package folders, which may belong to another interpreter. Imports none of them."""

import contextlib
import csv
import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property, lru_cache
from importlib.metadata import PathDistribution
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from meshwit.environments.caller import stamp_of
from meshwit.environments.descriptions import FOLDER, PackagePin, PinnedPackages
from meshwit.files.python_sources import BYTECODE_FOLDER


class InstalledPackage:
    """The distribution whose metadata is in the folder `info`."""

    def __init__(self, info: Path) -> None:
        self.info = info
        self.name: str = canonicalize_name(info.stem.partition("-")[0])
        self.distribution = PathDistribution(info)

    def read(self, name: str) -> str:
        """A metadata file; empty if it is missing."""
        return self.distribution.read_text(name) or ""

    def records(self) -> list[list[str]]:
        """The path, hash and size of each file, except cached bytecode."""
        rows = csv.reader(self.read("RECORD").splitlines())
        return [row for row in rows if len(row) == 3 and BYTECODE_FOLDER not in row[0]]

    @cached_property
    def modules(self) -> set[str]:
        """Its top-level modules."""
        found = re.findall(r"(?m)^(\w+)[/.]", self.read("RECORD")) or self.read("top_level.txt").split()
        return set(found or [self.name.replace("-", "_")])

    @cached_property
    def is_editable(self) -> bool:
        """True if its code is elsewhere, and so is sent as the caller's own."""
        return re.search(r'"editable":\s*true', self.read("direct_url.json")) is not None

    @cached_property
    def pin(self) -> PackagePin:
        """Its description for other devices."""
        records, tags = self.records(), re.findall(r"(?m)^Tag: *(\S+)", self.read("WHEEL"))
        if self.read("INSTALLER").strip() in ("conda", "debian", "rpm"):  # these link to libraries outside the package
            tags = [each for each in tags if each.endswith("-any")]
        content = sorted(row[:2] for row in records if not row[0].startswith(("..", self.info.name)))
        version = re.search(r"(?m)^Version: *(\w[\w.+!-]*)", self.read("METADATA") or self.read("PKG-INFO"))
        return PackagePin(
            self.name,
            version[1] if version else "0",
            tuple(tags if records else ()),
            sum(int(size) for _, _, size in records if size.isdecimal()),
            hashlib.blake2b(repr(content).encode(), digest_size=8).hexdigest(),
            is_private=bool(self.read("direct_url.json")) and self.read("INSTALLER").strip() != "conda",
            source=self._source(),
        )

    def _source(self) -> str:
        origin = "" if self.read("INSTALLER").strip() == "conda" else self.read("direct_url.json")
        commit = re.search(r'"commit_id":\s*"(\w+)"', origin)
        return commit[1] if commit else FOLDER * ('"dir_info"' in origin)


class Inventory:
    """The distributions in some folders, by normalized name; the first folder wins."""

    def __init__(self, folders: Iterable[str | Path]) -> None:
        infos = [each for folder in folders for each in sorted(Path(folder).glob("[!~.]*.*-info")) if each.is_dir()]
        self.packages = {each.name: each for each in map(InstalledPackage, reversed(infos))}

    def meets(self, requirement: Requirement) -> bool:
        """True if a suitable version is installed."""
        found = self.packages.get(canonicalize_name(requirement.name))
        if found is None or (requirement.url and not found.pin.is_private):
            return False
        return not requirement.specifier or requirement.specifier.contains(found.pin.version, prereleases=True)

    def pin_packages(
        self, modules: Iterable[str], requirements: Iterable[str], markers: Mapping[str, str]
    ) -> PinnedPackages:
        """Pin the providers of `modules`, the `requirements`, and what they depend on where `markers` hold."""
        wanted, declared = set(modules), list(applicable_requirements(requirements, markers))
        unpinned = [each for each in declared if not self.meets(each)]
        skipped = {"meshwit", *(canonicalize_name(each.name) for each in unpinned)}
        pending = [Requirement(name) for name, each in self.packages.items() if wanted and wanted & each.modules]
        pending += declared
        roots = {canonicalize_name(each.name) for each in pending}
        pins: dict[str, PackagePin] = {}
        seen: set[tuple[str, frozenset[str]]] = set()
        for requirement in pending:
            name = canonicalize_name(requirement.name)
            if name in skipped or (key := (name, frozenset(requirement.extras))) in seen:
                continue
            seen.add(key)
            if (package := self.packages.get(name)) is None:
                unpinned.append(requirement)
                continue
            if not package.is_editable:
                pins[name] = package.pin
            lines = package.distribution.requires or ()
            # The caller works without these, so only another platform or an extra justifies installing them.
            dispensable = {
                each.name for each in applicable_requirements(lines, {}) if not self.meets(Requirement(each.name))
            }
            pending += [
                each
                for each in applicable_requirements(lines, markers, requirement.extras)
                if each.name not in dispensable
            ]
        return PinnedPackages(
            tuple(pins[name] for name in sorted(pins)),
            tuple(sorted(pins.keys() & roots)),
            tuple(sorted({str(each) for each in unpinned if canonicalize_name(each.name) != "meshwit"})),
        )


def applicable_requirements(
    lines: Iterable[str], markers: Mapping[str, str], extras: Iterable[str] = ()
) -> Iterator[Requirement]:
    """The valid requirements that apply, without their markers. `markers` override those of this process."""
    for line in lines:
        with contextlib.suppress(ValueError):
            requirement = Requirement(line)
            marker, requirement.marker = requirement.marker, None
            if marker is None or any(marker.evaluate({**markers, "extra": each}) for each in ("", *extras)):
                yield requirement


def inventory_of(folders: tuple[str, ...]) -> Inventory:
    """The current inventory, cached."""
    return _cached_inventory(folders, stamp_of(folders))


@lru_cache(4)
def _cached_inventory(folders: tuple[str, ...], _stamp: object) -> Inventory:
    return Inventory(folders)
