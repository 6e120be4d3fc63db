"""Build wheels and install them into this process's environment with the available installer.

A package replaces its previous version only if its controllers work here, so a broken one cannot break a working
setup.
"""

import os
import re
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Collection, Iterable, Iterator, Mapping
from configparser import ConfigParser
from email import message_from_string
from importlib import metadata
from pathlib import Path
from typing import Final

from packaging.requirements import InvalidRequirement, Requirement

from meshwit.environments.installer import find_uv
from meshwit.lazy import is_installed
from meshwit.plugins.discovery import ADVICE_START
from meshwit.plugins.packages import GROUP, ControllerPackage, installed_packages
from meshwit.version import __version__

_STDERR_CHARS: Final = 2_000
_RUNTIME_EXTRAS: Final = "blender,editor,matrices,media,render,tables"
_TRIAL: Final = """
import sys
sys.path.insert(0, sys.argv[1])
from meshwit.plugins.discovery import load_all
faults = load_all()[1]
print(end=chr(0) + "; ".join(faults[one].partition(": ")[2] for one in sys.argv[2:] if one in faults))
"""
"""Loads all controllers as if an unpacked wheel were installed, and prints the errors of that wheel's controllers."""


class InstallError(RuntimeError):
    """A package cannot be built or installed. The message ends with the installer's output."""


def build_wheel(package: Path, folder: Path) -> Path:
    """The wheel of a package, built into a folder if it is not one already. Raises InstallError."""
    if package.suffix == ".whl":
        return package
    source = package.resolve()  # pip would search for a plain name
    paths = [str(folder), str(source)]
    _run_installer(["wheel", "--no-deps", "--wheel-dir", *paths], ["build", "--wheel", "--out-dir", *paths])
    return next(folder.glob("*.whl"))


def controllers_in(wheel: Path) -> list[str]:
    """The controllers that a wheel provides, as `module:class`."""
    points = ConfigParser(delimiters=("=",), interpolation=None)
    points.optionxform = str  # type: ignore[assignment,method-assign]
    points.read_string(_read_metadata(wheel, "entry_points.txt"))
    return [value.strip() for _, value in points.items(GROUP)] if points.has_section(GROUP) else []


def packages_in(wheel: Path) -> dict[str, ControllerPackage]:
    """What `installed_packages` will find of a wheel once it is installed."""
    with tempfile.TemporaryDirectory() as folder, zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
        points = [each for info in metadata.distributions(path=[folder]) for each in info.entry_points]
        return installed_packages([each for each in points if each.group == GROUP], is_temporary=True)


def requirements_of(wheel: Path) -> list[str]:
    """What a wheel depends on."""
    return message_from_string(_read_metadata(wheel, "METADATA")).get_all("Requires-Dist", [])


def _read_metadata(wheel: Path, name: str) -> str:
    """Read a wheel's metadata file; empty if missing."""
    with zipfile.ZipFile(wheel) as archive:
        found = [each for each in archive.namelist() if each.endswith(f".dist-info/{name}")]
        return "".join(archive.read(each).decode() for each in found)


def install_wheel(name: str, data: bytes, offered: Mapping[str, bytes] | None = None) -> None:
    """Install a wheel's dependencies, then the wheel, even over the same version. Raises InstallError.

    `offered` has wheels by file name; if they suffice, no index is needed.
    """
    with tempfile.TemporaryDirectory() as folder:
        wheel = Path(folder) / name
        wheel.write_bytes(data)
        if offered:
            for other, content in offered.items():
                Path(folder, other).write_bytes(content)
            links = f"--find-links={Path(folder).as_uri()}"
            try:
                _install_dependencies(requirements_of(wheel), links, "--no-index")
            except InstallError:
                _install_dependencies(requirements_of(wheel), links)
        verify_wheel(wheel)
        install_packages("--no-deps", "--force-reinstall", str(wheel))


def verify_wheel(wheel: Path) -> None:
    """Install what a wheel depends on, and load its controllers as if it were installed. Raises InstallError."""
    _install_dependencies(requirements_of(wheel))
    with tempfile.TemporaryDirectory() as folder:
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(folder)
            files = sorted({each.partition("/")[0] for each in archive.namelist() if ".dist-info/" not in each})
        command = [sys.executable, "-P", "-c", _TRIAL, folder, *controllers_in(wheel)]
        ended = subprocess.run(command, capture_output=True, text=True)
    fault = _tail(ended.stderr) if ended.returncode else ended.stdout.rpartition("\0")[2]
    if fault:
        cause, *advice = fault.partition(ADVICE_START)
        contents = f"the package consists of {', '.join(files)}"
        raise InstallError(f"its controller does not work: {cause} ({contents}){''.join(advice)}")


def _install_dependencies(lines: list[str], *options: str) -> None:
    """Install requirements, unless they conflict with meshwit's. meshwit itself is never fetched."""
    if wanted := sorted(set(map(str, _expand_meshwit(_applicable(lines, ()))))):
        with tempfile.TemporaryDirectory() as folder:
            (Path(folder) / "meshwit.txt").write_text("\n".join(_constraints()), encoding="utf-8")
            install_packages(
                "--constraint", "meshwit.txt", *options, *wanted, cwd=folder
            )  # uv splits this path at spaces


def _applicable(lines: Iterable[str], extras: Collection[str]) -> list[Requirement]:
    """The requirements that apply on this device with these extras, without their markers."""
    found = []
    for line in lines:
        try:
            requirement = Requirement(line)
        except InvalidRequirement:
            raise InstallError(f"{line!r} is not a valid requirement") from None
        marker, requirement.marker = requirement.marker, None
        if marker is None or any(marker.evaluate({"extra": extra}) for extra in ("", *extras)):
            found.append(requirement)
    return found


def _expand_meshwit(requirements: Iterable[Requirement]) -> Iterator[Requirement]:
    """Check requirements of meshwit against this version, and replace them with what their extras add."""
    for requirement in requirements:
        if requirement.name.lower() != "meshwit":
            yield requirement
        elif not requirement.specifier.contains(__version__, prereleases=True):
            raise InstallError(f"it needs {requirement}, but this is meshwit {__version__}")
        elif requirement.extras:
            lines = metadata.requires("meshwit") or []
            yield from _expand_meshwit(set(_applicable(lines, requirement.extras)) - set(_applicable(lines, ())))


def _constraints() -> list[str]:
    """The version ranges that meshwit needs of installed packages, directly or through other packages.

    An installer ignores the requirements of what is already installed, and succeeds even if it breaks them.
    """
    found, pending = set(), [Requirement(f"meshwit[{_RUNTIME_EXTRAS}]")]
    for requirement in pending:
        try:
            installed = metadata.distribution(requirement.name)
        except metadata.PackageNotFoundError:
            continue
        found.add(f"{requirement.name}{requirement.specifier}")
        pending += [each for each in _applicable(installed.requires or [], requirement.extras) if each not in pending]
    return sorted(found)


def install_packages(*arguments: str, cwd: str | None = None) -> None:
    """Run `pip install` for this environment. Raises InstallError."""
    _run_installer(["install", *arguments], ["pip", "install", *arguments], cwd)


def _run_installer(for_pip: list[str], for_uv: list[str], cwd: str | None = None) -> None:
    """Run pip, or uv in an environment without pip."""
    if is_installed("pip"):
        command = [sys.executable, "-m", "pip", "--disable-pip-version-check", *for_pip]
    elif uv := find_uv():
        command = [uv, *for_uv, "--python", sys.executable]
    else:
        raise InstallError(f"neither pip nor uv was found: {sys.executable} -m ensurepip")
    environment = {"PIP_RETRIES": "1", **os.environ}
    ended = subprocess.run(command, capture_output=True, text=True, errors="replace", env=environment, cwd=cwd)
    if ended.returncode:
        said = ended.stderr.strip() or ended.stdout.strip()
        if "ResolutionImpossible" in said and (kept := re.findall(r"\(constraint\) (.+)", ended.stdout)):
            wanted = re.findall(r"(?:The user requested|depends on) (?!\(constraint)(.+)", ended.stdout)
            raise InstallError(
                f"no version fits: it needs {', '.join(dict.fromkeys(wanted))}, and meshwit needs {kept[0]}"
            )
        if lacking := re.findall("No matching distribution found for (.+)", said):
            reason = "the package index cannot be reached" if "Retrying (" in said else "no package index offers it"
            raise InstallError(f"{lacking[-1]} cannot be fetched: {reason}")
        raise InstallError(_tail(said))


def _tail(complaint: str) -> str:
    """The last complete lines of a program's output."""
    end = complaint.strip()[-_STDERR_CHARS:]
    return end if len(end) < _STDERR_CHARS else end.partition("\n")[2] or end
