"""What devices send each other about environments."""

import re
import sys
import sysconfig
from typing import Annotated, Final

import msgspec

BUILDS_ENVIRONMENTS: Final = "python.environments"
"""The capability of a peer that builds them."""
BUILT_PYTHON_VARIABLE: Final = "MESHWIT_BUILT_PYTHON"
"""Gives the worker processes of a step its `BuiltPython` as JSON. It is empty until that exists."""
NOT_BUILT: Final = "python"
"""Every build for a command counts as having tried this module, so a run that comes too early can lack it."""
STARTUP_VARIABLE: Final = "MESHWIT_PYTHON_STARTUP"
"""The file that each interpreter of an environment for commands runs first."""
DEFAULT_BYTES_MAX: Final = 2**62
"""Without `meshwit up --environments`, only the budget of the cache limits them."""
THIS_PYTHON: Final = "{}.{}{}".format(*sys.version_info[:2], "t" if sysconfig.get_config_var("Py_GIL_DISABLED") else "")
FOLDER: Final = "folder"
SENT_PREFIX: Final = "sent:"
"""This prefix and the hash of the `sent_packages` replace the `folders` of a caller whose device is away."""
_Word = Annotated[str, msgspec.Meta(pattern=r"\A\w[\w.+!-]*\Z")]
"""Safe in file names and arguments."""


def find_sent_archive(folders: tuple[str, ...]) -> str:
    """The hash that a caller's folders stand for; empty for real ones."""
    return folders[0].removeprefix(SENT_PREFIX) if folders and folders[0].startswith(SENT_PREFIX) else ""


class BuildError(Exception):
    """An environment cannot be built. The message is one line."""


class NoInterpreterError(BuildError):
    """The device cannot get this version of Python."""


class LackingPackagesError(Exception):
    """A command was stopped, because its Python looked for these top-level `modules` of its caller."""

    def __init__(self, modules: tuple[str, ...]) -> None:
        super().__init__(f"its Python lacks the caller's {', '.join(modules)}")
        self.modules = modules


class DeclaredNeeds(msgspec.Struct, frozen=True):
    """What a script's source says that it needs.

    Attributes:
        requirements, requires_python: its PEP 723 metadata.
        modules: its top-level imports.
        is_subprocess: its imports cannot be observed, so devices check these needs before the first call.
    """

    requirements: tuple[str, ...] = ()
    requires_python: str = ""
    modules: tuple[str, ...] = ()
    is_subprocess: bool = False


class PythonCommand(msgspec.Struct, frozen=True):
    """How a shell command uses an interpreter.

    Attributes:
        replacements: the words that start it, each with words that do the same in a built environment.
        names_version: no other minor version will do.
        versions: of its packages, by name; empty for one whose version says nothing about its contents.
        search_path: the relative folders of the caller's own modules that Python would not find in a copy.
        archives: the blobs with those from outside the job's folder, and with the metadata of editable packages.
    """

    replacements: tuple[tuple[tuple[str, ...], tuple[str, ...]], ...] = ()
    names_version: bool = False
    versions: dict[str, str] = {}
    search_path: tuple[str, ...] = ()
    archives: tuple[tuple[str, int], ...] = ()


class CallerPython(msgspec.Struct, frozen=True):
    """A caller's interpreter and packages, as far as it knows them without reading their metadata.

    Attributes:
        version: as `THIS_PYTHON`.
        folders: where its packages are installed; `stamp` changes with their content.
        available: the top-level modules there.
        imported: those that its own code refers to.
        sends_bytecode: its calls load only in this version of Python.
        loaded: those of the available modules that it has imported.
        plugins: those of the loaded modules that provide entry points, by group.
        indexes: its package indexes other than PyPI.
        index_packages: all that an index can provide, where that is known.
        command: if it describes the interpreter of a command.
    """

    version: _Word
    executable: str
    folders: tuple[str, ...]
    stamp: tuple[int, ...]
    available: tuple[str, ...] = ()
    imported: tuple[str, ...] = ()
    declared: DeclaredNeeds = DeclaredNeeds()
    sends_bytecode: bool = False
    loaded: tuple[str, ...] = ()
    plugins: dict[str, tuple[str, ...]] = {}
    indexes: tuple[str, ...] = ()
    index_packages: dict[str, tuple[str, ...]] = {}
    command: PythonCommand | None = None


class BuiltPython(msgspec.Struct, frozen=True):
    """The environment for the commands of a step.

    Attributes:
        folder: empty if they use the device's own programs.
        tried: the modules that it was built for.
    """

    caller: CallerPython
    folder: str
    tried: frozenset[str]


class PackagePin(msgspec.Struct, frozen=True):
    """An installed distribution.

    Attributes:
        tags: of the wheel that can be made from its files; empty if none can.
        digest: differs between builds of one version.
        is_private: it came from a file or URL, so a package of this name in an index may be unrelated.
        source: `FOLDER` or a commit if it was built from there. Its version then says nothing about its contents.
        is_exact: an index must provide this very version, with its local part.
    """

    name: _Word
    version: _Word
    tags: tuple[_Word, ...] = ()
    size: int = 0
    digest: str = ""
    is_private: bool = False
    source: str = ""
    is_exact: bool = False

    @property
    def public_version(self) -> str:
        """Without a local part such as `+cpu`, which describes one device."""
        return self.version.partition("+")[0]

    @property
    def variant(self) -> str:
        """The hardware that the local part of its version names, such as `cu124`; empty if it names none."""
        found = re.match(r"cpu|cu(da)?\d+|rocm[\d.]*\d|xpu", self.version.partition("+")[2])
        return found[0] if found and not self.source else ""

    def has_contents_of(self, other: PackagePin) -> bool:
        """True if the files are equal, or were built from one commit."""
        return self.digest == other.digest or self.source == other.source not in ("", FOLDER)


class PinnedPackages(msgspec.Struct, frozen=True):
    """Packages with their dependencies.

    Attributes:
        roots: the names of those that were asked for.
        unpinned: requirements that the caller's packages do not meet.
    """

    pins: tuple[PackagePin, ...] = ()
    roots: tuple[str, ...] = ()
    unpinned: tuple[str, ...] = ()


class PinQuery(msgspec.Struct, frozen=True, tag="pins"):
    """Asks for the `PinnedPackages` of modules and requirements, for a device with these PEP 508 `markers`."""

    folders: tuple[str, ...]
    modules: tuple[str, ...]
    requirements: tuple[str, ...]
    markers: dict[str, str]


class WheelQuery(msgspec.Struct, frozen=True, tag="wheel"):
    """Asks for an installed package as a wheel."""

    folders: tuple[str, ...]
    pin: PackagePin
