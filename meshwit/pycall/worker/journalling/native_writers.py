"""Makes the native libraries of `native_files` raise an audit event before they write a file.

Their reading functions stay as they are, and so do all arguments.
"""

import os
import re
import sys
from collections.abc import Callable, Mapping
from functools import partial, wraps
from typing import Any, Final

from meshwit.pycall.worker import native_files

NATIVE_WRITE: Final = "meshwit.native_write"
"""Its argument is the path of a file or folder."""
_WRITING_NAME: Final = re.compile(r"write|sink_|\.to_", re.IGNORECASE)
_WRITERS: Final[Mapping[str, tuple[str, ...]]] = {
    **{
        module: writers
        for module, names in native_files.OPENERS.items()
        if (writers := tuple(filter(_WRITING_NAME.search, names)))
    },
    "pyarrow.fs": ("LocalFileSystem.open_output_stream", "LocalFileSystem.open_append_stream"),
    "torch": ("save",),
}
_WITH_MODE: Final[Mapping[str, tuple[str, ...]]] = {
    "av": ("open",),
    "h5py": ("File",),
    "netCDF4": ("Dataset",),
    "pyarrow": ("OSFile.__new__",),
    "rasterio": ("open",),
    "soundfile": ("SoundFile",),
}
"""These write if the mode says so, which follows the path."""


def install() -> None:
    """Watch these functions in all modules, those that are imported later included."""
    native_files.wrap_functions(
        ((_WRITERS, partial(_audit_write, has_mode=False)), (_WITH_MODE, partial(_audit_write, has_mode=True)))
    )


def _audit_write(function: Callable[..., Any], *, has_mode: bool) -> Callable[..., Any]:
    @wraps(function, updated=())
    def call(*arguments: Any, **named: Any) -> Any:
        values = *arguments, *(value for name, value in named.items() if native_files.OF_PATHS.search(name))
        path, *others = [each for each in values if isinstance(each, str | os.PathLike)] or [""]
        mode = str(named.get("mode", others[0] if others else "")) if has_mode else "w"
        if path and re.search("[wax+]", mode) and "://" not in str(path):
            sys.audit(NATIVE_WRITE, os.path.expanduser(path))
        return function(*arguments, **named)

    return call
