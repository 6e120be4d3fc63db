"""Finds the packages that a job takes along, and hands them out in the order of their need. Adapter.

These are all packages of each Python that it runs, the packages of dpkg or conda from which it uses a file, and
folders that have no record but go whole too, such as those in which its other programs have their modules.
"""

import contextlib
import glob
import os
import stat
from collections.abc import Iterable, Set
from dataclasses import dataclass

from meshwit.environments.caller import package_folders
from meshwit.environments.inventory import inventory_of
from meshwit.environments.package_files import PackageFiles, collect_files, list_library, list_recorded, walk_files
from meshwit.environments.package_order import Need, rank_packages
from meshwit.environments.system_packages import find_owners
from meshwit.pycall.interpreters.probing import ProbedPython
from meshwit.workspace.ahead.program_files import list_resource_folders
from meshwit.workspace.paths import display_path, is_code, parents


@dataclass(slots=True, eq=False)
class QueuedPackage:
    """A package that is waiting, has been sent, or has been left out for a `reason`."""

    files: PackageFiles
    need: Need
    size: int
    is_sent: bool = False
    reason: str = ""


class PackageQueue:
    """The packages of one job. Its methods block.

    Attributes:
        left_out: the packages that were not sent, and the modules that no package has installed.
        cache_tags: those of its Pythons.
    """

    def __init__(self) -> None:
        self.left_out: list[QueuedPackage] = []
        self.cache_tags: set[str] = set()
        self._known: dict[PackageFiles, QueuedPackage] = {}
        self._waiting: list[QueuedPackage] = []
        self._owners: dict[bytes, QueuedPackage] = {}
        self._examined: set[bytes] = set()

    def add_python(self, python: ProbedPython, modules: Iterable[str]) -> list[bytes]:
        """Add the library and the packages of an interpreter. Returns the further paths that it reads when it starts.

        Args:
            modules: the top-level modules that the job is known to import.
        """
        self.cache_tags.add(python.cache_tag)
        self._add(list_library(f"Python {python.version}", python.library, python.data), Need.USED)
        folders, used = package_folders(python.path), set(modules)
        inventory = inventory_of(folders)
        for name, need in rank_packages(inventory, used).items():
            self._add(list_recorded(inventory.packages[name]), need)
            used |= inventory.packages[name].modules if need is Need.USED else set()
        path_files = (file for folder in folders for file in glob.glob(glob.escape(folder) + "/*.pth"))
        settings = os.path.join(python.prefix, "pyvenv.cfg")
        started = list(map(os.fsencode, (python.executable, settings, *python.path, *python.start_files, *path_files)))
        self._add_unrecorded(folders, used, set(map(os.path.realpath, started)))
        return started

    def _add_unrecorded(self, folders: Iterable[str], used: Set[str], started: Set[bytes]) -> None:
        """Ask dpkg and conda about the entries of package folders that no distribution has in its record."""
        recorded = {*self._owners, *(parent for file in self._owners for parent in parents(file)), *started}
        samples: dict[bytes, str] = {}
        for folder in map(os.path.realpath, map(os.fsencode, folders)):
            for entry in (os.path.join(folder, name) for name in os.listdir(folder)):
                if entry not in recorded and (file := next(walk_files(entry), None)):
                    is_module = os.path.isdir(entry) or is_code(entry)
                    samples[file] = os.fsdecode(os.path.basename(entry)).partition(".")[0] if is_module else ""
        for package in find_owners(samples.keys()):
            is_used = any(samples.get(file) in used for file in package.files)
            self._add(package, Need.USED if is_used else Need.UNKNOWN)
        for module in {
            module for file, module in samples.items() if file not in self._owners and module.isidentifier()
        }:
            need = Need.USED if module in used else Need.UNKNOWN
            self.left_out.append(
                QueuedPackage(PackageFiles(module, ()), need, 0, reason="no installer has recorded it")
            )

    def note_used(self, files: Iterable[bytes], programs: Set[bytes] = frozenset()) -> None:
        """Move the packages with these real paths to the front. `programs` is as for `find_owners`."""
        new = {file for file in files if file not in self._examined and os.path.isfile(file)}
        self._examined |= new
        for package in find_owners(new - self._owners.keys(), programs):
            self._add(package, Need.USED)
        for file in new & self._owners.keys():
            self._owners[file].need = Need.USED

    def add_resources(self, program: bytes) -> list[bytes]:
        """Add the folders with the modules of a program, where its add-ons are too. Returns all folders in them."""
        # `Rscript` has its modules in folders that are named after `R`, which is in the same package.
        owned = owner.files.files if (owner := self._owners.get(program)) else ()
        beside = (file for file in owned if os.path.dirname(file) == os.path.dirname(program))
        # In `~/.local/share`, a program keeps the data of its user.
        tops = [top for top in list_resource_folders({program, *beside}) if b"/.local/share/" not in top]
        return [folder for top in tops for folder in self.add_folder(top, Need.OPTIONAL)]

    def add_folder(self, top: bytes, need: Need, *, is_public: bool = False) -> list[bytes]:
        """Add the visible files below a real path as one package. Returns the folders, whose listings have the links.

        Args:
            is_public: add only what every user of this device may read.
        """

        def is_wanted(path: bytes) -> bool:
            with contextlib.suppress(OSError):
                mode = os.lstat(path).st_mode
                is_allowed = bool(mode & stat.S_IROTH) or not is_public
                return is_allowed and not (stat.S_ISLNK(mode) or os.path.basename(path).startswith(b"."))
            return False

        files, folders = list[bytes](), list[bytes]()
        for parent, inner, names in os.walk(top):
            inner[:] = [name for name in inner if is_wanted(os.path.join(parent, name))]
            folders.append(parent)
            files += filter(is_wanted, (os.path.join(parent, name) for name in names))
        self._add(collect_files(display_path(top), files), need)
        return folders

    def find_owner(self, file: bytes) -> QueuedPackage | None:
        """Return the package with a file, among those that are known."""
        return self._owners.get(file)

    def peek(self) -> QueuedPackage | None:
        """Return the next package. Among equally needed ones it is the smallest, so that few are left out."""
        return min(self._waiting, key=lambda package: (package.need, package.size), default=None)

    def remove(self, package: QueuedPackage, reason: str = "") -> None:
        """Note that a package has been sent, or left out for a reason."""
        self._waiting.remove(package)
        package.is_sent, package.reason = not reason, reason
        if reason:
            self.left_out.append(package)

    def _add(self, files: PackageFiles, need: Need) -> None:
        if known := self._known.get(files):
            known.need = min(known.need, need)
        elif new := tuple(file for file in files.files if file not in self._owners):  # dpkg and conda list Python's too
            package = self._known[files] = QueuedPackage(files._replace(files=new), need, measure_files(new))
            self._waiting.append(package)
            self._owners |= dict.fromkeys(new, package)


def measure_files(files: Iterable[bytes]) -> int:
    """Return the total size of those files that still exist."""
    total = 0
    for file in files:
        with contextlib.suppress(OSError):
            total += os.lstat(file).st_size
    return total
