"""Which names of a listing can have influenced a run. Core."""

import fnmatch
import re
import stat
from collections.abc import Sequence
from typing import Final

from meshwit.programs.run_cache.cached_runs import digest_of
from meshwit.workspace.file_view.queries import FolderNames, join_path
from meshwit.workspace.path_kinds import PathKinds
from meshwit.workspace.paths import is_bytecode

_MODULE: Final = re.compile(rb".*\.(py|pyc|so|pth|dist-info|egg|egg-info|egg-link)", re.S | re.I)


def digest_names(found: FolderNames, patterns: Sequence[bytes]) -> bytes:
    """See `ListingCondition.digest`."""
    if not patterns:
        return digest_of((found.names, found.types))
    entries = zip(found.split(), found.types, strict=True)
    return digest_of(sorted(entry for entry in entries if any(fnmatch.fnmatchcase(entry[0], one) for one in patterns)))


def remove_tool_state(folder: bytes, found: FolderNames, kinds: PathKinds) -> FolderNames:
    """Return a listing without its entries of tool state. It keeps all if the folder is tool state itself."""
    if kinds.is_tool_state(folder):
        return found
    entries = zip(found.split(), found.types, strict=True)
    kept = {name: kind for name, kind in entries if not kinds.is_tool_state(join_path(folder, name))}
    return FolderNames(b"/".join(kept), bytes(kept.values()), found.changed_ns)


def is_module_file(name: bytes) -> bool:
    """Whether Python's importer recognizes a name by its extension."""
    return bool(_MODULE.fullmatch(name))


def select_modules(found: FolderNames) -> frozenset[bytes]:
    """The names that may be modules or packages."""
    return frozenset(
        name
        for name, kind in zip(found.split(), found.types, strict=True)
        if is_module_file(name) or not (kind << 12 == stat.S_IFREG or b"." in name or is_bytecode(name))
    )
