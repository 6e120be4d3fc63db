"""Installed controller packages: their versions, builds, compatibility, and changes since this process started.

A package may be replaced or edited while a peer runs. The peer keeps its imported code, but a new worker process would
import different code, so both compare what is installed with what the peer found at startup.
"""

import hashlib
import math
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from importlib import metadata
from typing import Any, Final

import msgspec

from meshwit.model.activity_warnings import warn
from meshwit.plugins.builds import PackageFile, name_build, read_contents

GROUP = "meshwit.controllers"
"""Entry points of this group name controllers."""
RESTART_ADVICE: Final = ": restart the peer"
_PAUSE_PER_CHECK: Final = 10
"""A `ChangeCheck` pauses this many times as long as it took. Lower slows short steps of a package with many files."""
_LOOK_EVERY_S: Final = 0.2
_PAUSE_PER_LOOK: Final = 100
"""While a step runs, looking for changed files takes at most a hundredth of its time."""
_BEGUN_MAX: Final = 1000
"""Pairs of a job and a package that a `ChangeCheck` remembers."""


class ControllerPackage(msgspec.Struct, frozen=True):
    """An installed distribution with controllers.

    Attributes:
        distribution: its name.
        version: its version.
        files: digest of the installer's list of files, which shows that it was installed again. Empty if there is none.
        build: see `plugins.builds`; empty for meshwit itself, whose peers compare `PROTOCOL`.
        contents: the files of that build.
    """

    distribution: str
    version: str
    files: str = ""
    build: str = ""
    contents: tuple[PackageFile, ...] = ()


def package_of(reference: str) -> str:
    """Package of a controller or module, from its reference."""
    return reference.partition(":")[0].partition(".")[0]


def are_compatible(version: str, wanted: str) -> bool:
    """True if two versions of a controller give the same results: by semantic versioning, if they are equal up to the
    first number above 0."""
    ours, theirs = wanted.split("."), version.split(".")
    for one, other in zip(ours, theirs, strict=False):
        if one != other:
            return False
        if one != "0":
            return True
    return ours == theirs


def can_run(version: str, wanted: str) -> bool:
    """True if this controller version can run a job made for `wanted`: it must be compatible and not older, since
    older versions lack later additions."""
    return are_compatible(version, wanted) and _numbers(version) >= _numbers(wanted)


def _numbers(version: str) -> list[int]:
    """The numbers at the front of a version: those of `1.4.0rc1` are 1, 4 and 0."""
    found = re.match(r"\d+(?:\.\d+)*", version)
    numbers = [int(each) for each in found[0].split(".")] if found else []
    while numbers and not numbers[-1]:
        numbers.pop()
    return numbers


def installed_packages(
    points: Iterable[metadata.EntryPoint] | None = None, *, is_temporary: bool = False
) -> dict[str, ControllerPackage]:
    """The distributions that are installed now and have controllers, by the package that they import from.

    Args:
        points: the entry points of `GROUP`, if the caller has just read them.
        is_temporary: their files are about to be removed, so no digests are stored.
    """
    grouped: dict[int, tuple[metadata.Distribution, set[str]]] = {}  # the points of a distribution share one object
    for point in metadata.entry_points(group=GROUP) if points is None else points:
        if point.dist is not None:
            grouped.setdefault(id(point.dist), (point.dist, set()))[1].add(package_of(point.value))
    found: dict[str, ControllerPackage] = {}
    described = [(_read_metadata(distribution), distribution, names) for distribution, names in grouped.values()]
    for package, distribution, names in sorted(described, key=lambda each: each[0].distribution or ""):
        if package_of(__name__) in names:
            found |= dict.fromkeys(sorted(names), package)
            continue
        own = read_contents(distribution, names, is_temporary=is_temporary)
        for name in sorted(names):
            # Several distributions may share a namespace package, which then has the files of them all.
            files = {each.name: each for each in (*(found[name].contents if name in found else ()), *own)}
            contents = tuple(files[each] for each in sorted(files))
            found[name] = msgspec.structs.replace(package, build=name_build(distribution, contents), contents=contents)
    return found


def describe_change(package: ControllerPackage, *, with_data: bool = True) -> str:
    """Describe how an installed package has changed; empty if it has not.

    An activity may keep a download or a log beside its module, which must not fail its own job. So added files never
    count, and what happens during a job is judged without `with_data`, by code alone.
    """
    now = _current_metadata(package)
    if now is None:
        return f"{package.distribution} {package.version} was uninstalled since this peer started"
    if (now.version, now.files) != (package.version, package.files):
        started = f"with {package.version}" if now.version != package.version else "with another build of it"
        return f"{now.distribution} {now.version} was installed since this peer started {started}{RESTART_ADVICE}"
    if edited := next(
        (each.name for each in package.contents if (with_data or each.is_code) and each.has_changed()), ""
    ):
        return f"{edited} of {package.distribution} was changed since this peer started{RESTART_ADVICE}"
    return ""


def advertised_version(package: ControllerPackage) -> str:
    """The package version that a peer advertises. If the package has changed, this is a message that matches no
    version, so other peers exclude this one and show it as the reason."""
    if not describe_change(package, with_data=False):
        return package.version
    now = _current_metadata(package)
    return describe_replacement(now.version) if now is not None else "uninstalled"


def describe_replacement(version: str) -> str:
    """What a peer advertises in place of a package's version until it has restarted to load this one."""
    return f"replaced by {version}{RESTART_ADVICE}"


def first_package_change(references: Iterable[str], packages: Mapping[str, ControllerPackage]) -> str:
    """Describe the first change to the code of these controllers' packages; empty if none."""
    found = (packages.get(package) for package in dict.fromkeys(map(package_of, references)))
    return next(
        filter(None, (describe_change(package, with_data=False) for package in found if package is not None)), ""
    )


class _PacedLook:
    """Looks for a change, but after finding none pauses `pause_per_look` times as long, and at least `pause_min_s`."""

    def __init__(self, look: Callable[[], str], pause_per_look: float, pause_min_s: float = 0.0) -> None:
        self._look, self._pause_per_look, self._pause_min_s = look, pause_per_look, pause_min_s
        self.due = time.monotonic() + pause_min_s

    def __call__(self) -> str:
        if time.monotonic() < self.due:
            return ""
        began = time.thread_time()
        if not (change := self._look()):
            self.due = time.monotonic() + max(self._pause_min_s, (time.thread_time() - began) * self._pause_per_look)
        return change


def with_change_warning(compute: Callable[[Any], Any], packages: Sequence[ControllerPackage]) -> Callable[[Any], Any]:
    """Warn once if a file of these packages changes while a step runs. It may be a mere log, so the step goes on."""
    if not packages:
        return compute
    files = [each for package in packages for each in package.contents]
    look = _PacedLook(
        lambda: next((each.name for each in files if each.has_changed()), ""), _PAUSE_PER_LOOK, _LOOK_EVERY_S
    )

    def run(item: Any) -> Any:
        value = compute(item)
        if changed := look():
            look.due = math.inf
            warn("file-edited", "it changed while the job ran, so results may come from either version", changed)
        return value

    return run


class ChangeCheck:
    """Looks for changed packages before every job and step, in a bounded part of the time."""

    def __init__(self, packages: Mapping[str, ControllerPackage]) -> None:
        self._packages = packages
        self._looks: dict[tuple[str, bool], _PacedLook] = {}
        self._begun: dict[tuple[str, str], None] = {}

    def __call__(self, references: Iterable[str], job: str) -> str:
        """Describe the first change among these controllers' packages; empty if none.

        Data files count only until a job has passed this check once. `job` is empty for one that is being submitted.
        """
        for name in dict.fromkeys(map(package_of, references)):
            if name in self._packages and (change := self._look(name, with_data=(job, name) not in self._begun)):
                return change
            if job:
                self._begun.pop((job, name), None)
                self._begun[job, name] = None
                if len(self._begun) > _BEGUN_MAX:
                    del self._begun[next(iter(self._begun))]
        return ""

    def _look(self, name: str, *, with_data: bool) -> str:
        if (name, with_data) not in self._looks:
            look = partial(describe_change, self._packages[name], with_data=with_data)
            self._looks[name, with_data] = _PacedLook(look, _PAUSE_PER_CHECK)
        return self._looks[name, with_data]()


def _current_metadata(package: ControllerPackage) -> ControllerPackage | None:
    try:
        return _read_metadata(metadata.distribution(package.distribution))
    except metadata.PackageNotFoundError:
        return None


def _read_metadata(distribution: metadata.Distribution) -> ControllerPackage:
    files = distribution.read_text("RECORD")
    digest = hashlib.blake2b(files.encode(), digest_size=8).hexdigest() if files else ""
    return ControllerPackage(distribution.name, distribution.version, digest)
