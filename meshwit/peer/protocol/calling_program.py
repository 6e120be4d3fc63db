"""The Python program that a call comes from, as far as its functions notice: its folder, its environment, its modules.

The worker processes of the device on which the program runs take its place: see `exec.pool_dispatch` about tenants. On
other devices they have an empty folder and the environment of their own device. Other devices of the program's person
take its variables, except those that describe a device or a session, or name a place there.
"""

from __future__ import annotations

from typing import Final

import msgspec

from meshwit.lazy import lazy_pattern

_OF_DEVICE: Final = lazy_pattern(
    r"(PATH|HOME|USER|LOGNAME|SHELL|PWD|OLDPWD|SHLVL|HOSTNAME|HOSTTYPE|MAIL|EDITOR|VISUAL|PAGER|LANG|LANGUAGE|"
    r"DISPLAY|WINDOWID|XAUTHORITY|TMPDIR|TEMP|TMP|INVOCATION_ID|JOURNAL_STREAM|MANAGERPID|_)$"
    r"|(__|LC_|XDG_|DBUS_|SSH_|GPG_|LD_|DYLD_|PYTHON|VIRTUAL_ENV|CONDA|TERM|COLORTERM|WAYLAND|DESKTOP|GNOME|KDE|QT_|GTK_"
    r"|WSL|MESHWIT_|CUDA_VISIBLE|OMP_|OPENBLAS_|MKL_)"
)
_FOREIGN: Final = "foreign-"
"""Before the tenant that another person names, who must not get into the process of a program of this one."""


class CallingProgram(msgspec.Struct, frozen=True, array_like=True):
    """See the module.

    Attributes:
        tenant: differs for each run of a program and each `Executor`, and whenever its code changes.
        folder: the current one; empty on other devices.
        path: where it finds modules.
        environment: its environment variables.
        initializer: a pickled call that each process makes before its first task; may be empty.
        modules: hash and size of the archive of its own modules, for other devices; empty without any.
        packages: versions of the installed packages that it has loaded, for other devices.
        settings: pickled values that it has changed in its own modules, by module and name; may be empty.
        name: of its file, for people.
        calls: pickled calls that give a process its other settings, as the precision of decimal numbers; may be empty.
        values: as `settings`, but they may be unchanged, and count once their module is imported.
        executor: id of the one that makes the calls.
        stored: hash and size of blobs that hold fields which are too long for a message, by their names.
        resets: pickled calls that undo `calls`, by setting, for steps of the program that lack it; may be empty.
        tasks_max: calls after which a worker process is replaced; 0 for never.
        sources: code of its own modules as it has loaded them, by name; other devices have it in `modules`.
        removed: the files of such modules that are gone, by the module's name.
        separate_stderr: it reads the two output streams of tasks apart, see `meshwit.joined_output`.
        authkey: its `multiprocessing` key, which its managers ask for; empty on other devices.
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

    def by_name_only(self) -> CallingProgram:
        """For a device that runs nothing of it but allowed functions: it learns only that the files are not its own."""
        tenant = self.tenant if self.tenant.startswith(_FOREIGN) else _FOREIGN + self.tenant
        return CallingProgram(tenant, separate_stderr=self.separate_stderr)

    def elsewhere(self, *, same_person: bool) -> CallingProgram:
        """As other devices learn of it. Its variables, which may hold passwords, stay with its person."""
        kept = {name: text for name, text in self.environment.items() if same_person and not _OF_DEVICE.match(name)}
        return msgspec.structs.replace(self, folder="", path=[], environment=kept, sources={}, removed={}, authkey=b"")
