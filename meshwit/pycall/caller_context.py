"""The Python caller's context, as its functions see it: folder, environment and modules.

Worker processes on the caller's device adopt this context; see tenants in `exec.pool_dispatch`. On other devices
they get an empty folder and that device's environment. Devices with the same owner also get the caller's variables,
except those that describe a device or session or name a local path.
"""

from typing import Final, NamedTuple

import msgspec

from meshwit.environments.descriptions import CallerPython, PackagePin
from meshwit.lazy import lazy_pattern
from meshwit.model.delivery import JobKind
from meshwit.model.job_options import JobTicket
from meshwit.pycall.caller_system import CallerSystem
from meshwit.workspace.file_view.availability import CallerView
from meshwit.workspace.file_view.view_variables import select_shared

_OF_DEVICE: Final = lazy_pattern(
    r"(PATH|HOME|USER|LOGNAME|SHELL|PWD|OLDPWD|SHLVL|HOSTNAME|HOSTTYPE|MAIL|EDITOR|VISUAL|PAGER|LANG|LANGUAGE|"
    r"DISPLAY|WINDOWID|XAUTHORITY|TMPDIR|TEMP|TMP|INVOCATION_ID|JOURNAL_STREAM|MANAGERPID|_)$"
    r"|(__|LC_|XDG_|DBUS_|SSH_|GPG_|LD_|DYLD_|PYTHON|VIRTUAL_ENV|CONDA|TERM|COLORTERM|WAYLAND|DESKTOP|GNOME|KDE|QT_|GTK_"
    r"|WSL|MESHWIT_|CUDA_VISIBLE|OMP_|OPENBLAS_|MKL_)"
)
_FOREIGN: Final = "foreign-"
"""Prefix for tenants named by another user, who must not gain access to the processes of this user's callers."""


def name_call_journal(stream: str, ticket: JobTicket | None) -> str:
    """Return the job whose journal records a stream's calls on all devices: the one under which it is listed.

    This is empty if the calls on the caller's device are not recorded, as for the ranks of a training.
    """
    if ticket is None:
        return stream
    return (ticket.part_of or stream) if ticket.kind in ("", JobKind.MAP) else ""


class MainImport(NamedTuple):
    """A module that the caller's main file imports.

    Attributes:
        extends: packages that it may change; a task that loads one of them gets it too.
        is_unused: the file imports it only for its effects, so every task gets it.
    """

    module: str
    extends: tuple[str, ...] = ()
    is_unused: bool = False


class CallerContext(msgspec.Struct, frozen=True, array_like=True):
    """The context of a Python caller.

    Attributes:
        tenant: unique per run and `Executor`; changes with the caller's code.
        folder: working directory; empty on other devices.
        path: module search path.
        environment: environment variables.
        initializer: a pickled call that each process runs before its first task; may be empty.
        modules: hash and size of the archive of user modules, for other devices; empty if none.
        packages: versions of the loaded installed packages, for other devices.
        settings: pickled values changed in user modules, by module and name; may be empty.
        name: the caller's file name, for display.
        calls: pickled calls that apply other settings, such as decimal precision; may be empty.
        values: like `settings`, but possibly unchanged, and applied once their module is imported.
        executor: id of the calling executor.
        stored: hash and size of the blobs holding fields too large for a message, by field name.
        resets: pickled calls that undo `calls`, by setting, for steps without that setting; may be empty.
        tasks_max: calls after which a worker process is replaced; 0 for never.
        sources: source of user modules as loaded, by name; other devices get it in `modules`.
        removed: deleted files of such modules, by module name.
        separate_stderr: the caller reads stdout and stderr separately; see `meshwit.model.joined_output`.
        authkey: the `multiprocessing` key that its managers require; empty on other devices.
        serves_folder: its peer answers `FolderRequest`.
        python: lets its owner's devices build a matching environment; None to stay in those of the peers.
        temporary_identity: of its temporary folder, by which a peer recognizes that it shares that folder.
        source_packages: those that were installed from a folder or repository, by top-level module.
        imports: of its main file; empty if none has effects.
        local_paths: these are each device's own.
        live_paths: see `LivePaths.patterns`.
        view: None if its tasks use copies everywhere.
        umask: its file mode mask; None for the peer's.
        traces_inputs: each result says what its call has read; see `pycall.call_inputs`.
    """

    tenant: str
    folder: str = ""
    path: list[str] = []
    environment: dict[str, str] = {}
    initializer: bytes = b""
    modules: list[tuple[str, int]] = []
    packages: dict[str, str] = {}
    settings: bytes = b""
    calls: bytes = b""
    name: str = ""
    values: bytes = b""
    executor: str = ""
    stored: dict[str, tuple[str, int]] = {}
    resets: bytes = b""
    tasks_max: int = 0
    sources: dict[str, bytes] = {}
    removed: dict[str, str] = {}
    separate_stderr: bool = False
    authkey: bytes = b""
    serves_folder: bool = False
    python: CallerPython | None = None
    temporary_identity: str = ""
    source_packages: dict[str, list[PackagePin]] = {}
    imports: list[MainImport] = []
    view: CallerView | None = None
    local_paths: tuple[bytes, ...] = ()
    umask: int | None = None
    traces_inputs: bool = False
    continues: str = ""
    """The id of the ended job whose place it takes in the list, if any."""
    live_paths: tuple[bytes, ...] = ()
    main_file: bytes = b""
    """The real path of a named map's main file. Tracebacks and compilers read it, which does not make it an input."""
    is_away: bool = False
    """Another device leads its map, and serves a stand-in for its folder. Even that device's own calls are remote."""
    trace: bytes = b""
    """The file in which the first calls on its device list the paths that they use, if those are to be sent ahead."""
    loaded_files: bytes = b""
    """Only for the peer that serves its `view`; see `environments.loaded_files`."""
    report: bytes = b""
    """The file for their `CallReport`s, beside the change log of its map."""
    unused: bool = False
    """Keeps the following fields at the positions that they have in stored maps."""
    system: CallerSystem | None = None
    """A stored map may have none."""
    private_assignments: bytes = b""
    """The pickled values that `calls` lacks because they may hold passwords, by path; see `assignments.capture`."""
    program_imports: bytes = b""
    """The packed `ProgramImports`, for the templates of its owner's devices; empty for a named map."""
    is_ahead: bool = False
    """Its stream will have no calls. It only lets templates load, before those of an executor that has just opened."""
    process: int = 0
    """Its process id, if its peer serves its files between its streams; see `peer.leader.persistent_callers`."""
    shown_folder: str = ""
    """Its `folder`, which calls on its owner's devices are shown instead of their copy."""
    home: str = ""
    module_files: dict[str, str] = {}
    """The `__file__` of its own modules and of its main file, by name."""

    def by_name_only(self) -> CallerContext:
        """The context for a device that runs only allowed functions: it reveals only the caller's kind of system."""
        tenant = self.tenant if self.tenant.startswith(_FOREIGN) else _FOREIGN + self.tenant
        return CallerContext(
            tenant, separate_stderr=self.separate_stderr, temporary_identity=self.temporary_identity, system=self.system
        )

    def in_view(self) -> CallerContext:
        """The context for a device of the same owner that runs the caller's own Python in a view."""
        return msgspec.structs.replace(self, environment=select_shared(self.environment), authkey=b"", loaded_files=b"")

    def for_other_devices(self, *, same_person: bool) -> CallerContext:
        """The context for other devices. Environment variables may hold passwords, so only same-owner devices get
        them."""
        kept = {name: text for name, text in self.environment.items() if same_person and not _OF_DEVICE.match(name)}
        return msgspec.structs.replace(
            self,
            folder="",
            path=[],
            environment=kept,
            sources={},
            removed={},
            authkey=b"",
            loaded_files=b"",
            program_imports=b"",
            python=self.python if same_person else None,
            view=self.view if same_person else None,
            local_paths=self.local_paths if same_person else (),
            live_paths=self.live_paths if same_person else (),
            private_assignments=self.private_assignments if same_person else b"",
            shown_folder=self.shown_folder if same_person else "",
            home=self.home if same_person else "",
            module_files=self.module_files if same_person else {},
            source_packages={
                name: pins for name, pins in self.source_packages.items() if same_person or name in self.packages
            },
        )
