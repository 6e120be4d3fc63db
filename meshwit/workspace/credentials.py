"""Knows where programs store credentials, and which store of one device corresponds to that of another.

A store is a file or a folder. It is named by its usual path, which is absolute or relative to the home folder.
"""

import os
import re
from collections.abc import Iterable, Mapping
from functools import cache
from pathlib import Path
from typing import Final

from meshwit.system import SYSTEM
from meshwit.system.home import find_homes
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.folder_listing import KEPT_FOLDER
from meshwit.workspace.paths import fold_name, is_within, name_outside

_IN_HOME: Final = (
    ".aws",
    ".azure",
    ".cache/huggingface/stored_tokens",
    ".cache/huggingface/token",
    ".cargo/credentials",
    ".cargo/credentials.toml",
    ".config/BraveSoftware",
    ".config/chromium",
    ".config/containers/auth.json",
    ".config/gcloud",
    ".config/gh",
    ".config/git/credentials",
    ".config/google-chrome",
    ".config/kaggle",
    ".config/microsoft-edge",
    ".config/mozilla",
    ".config/rclone",
    ".config/thunderbird",
    ".docker/config.json",
    ".git-credentials",
    ".gnupg",
    ".kaggle",
    ".kube",
    ".local/share/keyrings",
    ".local/share/kwalletd",
    ".local/share/pki",
    ".mozilla",
    ".my.cnf",
    ".netrc",
    ".npmrc",
    ".password-store",
    ".pgpass",
    ".pki",
    ".pypirc",
    ".s3cfg",
    ".ssh",
    ".thunderbird",
    ".vault-token",
    ".Xauthority",
    "snap/chromium/common/chromium",
)
_KERBEROS: Final = "/tmp/krb5cc_{user}"
_PODMAN: Final = "/run/user/{user}/containers/auth.json"
_MOVED_BY: Final = {
    "XDG_CACHE_HOME": ".cache",
    "XDG_CONFIG_HOME": ".config",
    "XDG_DATA_HOME": ".local/share",
    "XDG_RUNTIME_DIR": "/run/user/{user}",
    "AWS_SHARED_CREDENTIALS_FILE": ".aws/credentials",
    "AZURE_CONFIG_DIR": ".azure",
    "CARGO_HOME": ".cargo",
    "CLOUDSDK_CONFIG": ".config/gcloud",
    "DOCKER_CONFIG": ".docker",
    "GH_CONFIG_DIR": ".config/gh",
    "GNUPGHOME": ".gnupg",
    "GOOGLE_APPLICATION_CREDENTIALS": ".config/gcloud/application_default_credentials.json",
    "HF_HOME": ".cache/huggingface",
    "HF_TOKEN_PATH": ".cache/huggingface/token",
    "KRB5CCNAME": _KERBEROS,
    "KUBECONFIG": ".kube/config",
    "NETRC": ".netrc",
    "NPM_CONFIG_USERCONFIG": ".npmrc",
    "PASSWORD_STORE_DIR": ".password-store",
    "PGPASSFILE": ".pgpass",
    "RCLONE_CONFIG": ".config/rclone/rclone.conf",
    "REGISTRY_AUTH_FILE": _PODMAN,
    "XAUTHORITY": ".Xauthority",
}
"""The path that each variable replaces. It may be above a store or within one. Later variables take precedence."""
_WITH_COLONS: Final = ("KRB5CCNAME", "KUBECONFIG")
"""The first has a prefix such as `FILE:`, and the second is a list."""
_OTHER_HOMES: Final = (r"/snap/[^/]+/[^/]+", r"/\.var/app/[^/]+", r"^/mnt/[a-z]/Users/[^/]+")
"""Patterns for the home folders of snaps, of Flatpak's programs, and of Windows as WSL shows it."""
_IN_FLATPAK: Final = {".cache/": "cache/", ".config/": "config/", ".local/share/": "data/"}
_ON_WINDOWS: Final = (
    "_netrc",
    "AppData/Local/BraveSoftware",
    "AppData/Local/Chromium",
    "AppData/Local/Google/Chrome",
    "AppData/Local/Microsoft/Credentials",
    "AppData/Local/Microsoft/Edge",
    "AppData/Roaming/gcloud",
    "AppData/Roaming/GitHub CLI",
    "AppData/Roaming/gnupg",
    "AppData/Roaming/Microsoft/Credentials",
    "AppData/Roaming/Microsoft/Protect",
    "AppData/Roaming/Mozilla",
    "AppData/Roaming/rclone",
    "AppData/Roaming/Thunderbird",
)
_ON_MACOS: Final = (
    "Library/Application Support/BraveSoftware",
    "Library/Application Support/Chromium",
    "Library/Application Support/Firefox",
    "Library/Application Support/Google/Chrome",
    "Library/Application Support/Microsoft Edge",
    "Library/Cookies",
    "Library/Keychains",
    "Library/Safari",
    "Library/Thunderbird",
)
_OF_OTHER_LOGINS: Final = r"^/tmp/krb5cc_[^/]+"
_OF_SYSTEM: Final = (
    "/etc/gshadow",
    "/etc/krb5.keytab",
    "/etc/shadow",
    "/etc/ssh",
    "/etc/ssl/private",
    "/Library/Keychains",
    "/run/secrets",
)


class PrivatePaths:
    """The paths whose contents never leave this device.

    Letter case is ignored on every system, since any of them can mount a disk that ignores it.

    Args:
        variables: those of the caller.
        own: further folders in which meshwit has keys.

    Attributes:
        stores: the real paths that hold the contents of stores, each with its store.
    """

    def __init__(self, variables: Mapping[str, str], own: Iterable[Path] = ()) -> None:
        self.stores = _resolve_links({**list_stores(os.environ), **list_stores(variables)})
        homes = {Path.home(), Path(variables.get("HOME") or Path.home())}
        in_homes = (home / name for home in homes for name in (*_IN_HOME, *_ON_WINDOWS, *_ON_MACOS))
        others = (*own, *find_homes(), undo_folder(), *map(Path, _OF_SYSTEM), *in_homes)
        roots = {*self.stores, *_resolve_links(map(os.fsencode, others))}
        self._roots = tuple(fold_name(os.fsdecode(root)) + "/" for root in roots)

    def holds(self, path: bytes) -> bool:
        """Whether an outside path without symbolic links is private."""
        folded = fold_name(os.fsdecode(path)) + "/"
        return folded.startswith(self._roots) or f"/{KEPT_FOLDER}/" in folded or bool(match_other_store(path))


def list_stores(variables: Mapping[str, str], user: int | None = None) -> dict[bytes, str]:
    """Return the paths at which a process with these variables may have stores, each with the name of its store."""
    names = [*_IN_HOME, _KERBEROS, _PODMAN]
    inside = tuple(name + "/" for name in names)
    names += [moved for variable, moved in _MOVED_BY.items() if variable in variables and moved.startswith(inside)]
    return {path: name for name in names for path in _locate(name, variables, user)}


def match_other_store(path: bytes) -> bytes:
    """Return the store that contains a path, among those whose places cannot be listed. It is empty if none does."""
    found = _compile_other_stores().search(path)
    return path[: found.end()] if found else b""


def locate_own_store(name: str) -> bytes:
    """Return the path at which the programs of this device look for a store, or for a file in one."""
    return _locate(name, os.environ, None)[0]


def map_local_paths(paths: Iterable[bytes], variables: Mapping[str, str], user: int) -> dict[bytes, bytes]:
    """Return this device's path for each local path of a caller. That of a store differs with the home folder."""
    names = {path: "" if os.path.exists(path) else _name_store(path, variables, user) for path in paths}
    return {path: locate_own_store(name) if name else path for path, name in names.items()}


def find_missing_path(paths: Iterable[bytes], variables: Mapping[str, str], user: int | None = None) -> bytes:
    """Return one of a caller's local paths that this device lacks, if any. A task can do without a store."""
    absent = (path for path in paths if not os.path.exists(path))
    return next((path for path in absent if not (_name_store(path, variables, user) or match_other_store(path))), b"")


def _name_store(path: bytes, variables: Mapping[str, str], user: int | None) -> str:
    stores = list_stores(variables, user)
    for store in sorted(stores, key=len, reverse=True):
        if is_within(path, store):
            return stores[store] + os.fsdecode(path.removeprefix(store))
    return ""


def _locate(name: str, variables: Mapping[str, str], user: int | None) -> list[bytes]:
    """Return the places where a store may be.

    The place that takes precedence comes first. The others may hold credentials from before a variable was set.
    """
    places = []
    for variable, moved in reversed(_MOVED_BY.items()):
        if (name + "/").startswith(moved + "/") and (value := variables.get(variable)):
            parts = value.split(":") if variable in _WITH_COLONS else [value]
            places += [part + name.removeprefix(moved) for part in parts if os.path.isabs(part)]
    usual = name.replace("{user}", str(SYSTEM.owner_ids()[0] if user is None else user))
    places.append(os.path.join(variables.get("HOME") or Path.home(), usual))
    return [os.fsencode(os.path.normpath(place)) for place in places]


@cache
def _compile_other_stores() -> re.Pattern[bytes]:
    in_flatpak = {name.replace(usual, own) for name in _IN_HOME for usual, own in _IN_FLATPAK.items()}
    names = "|".join(map(re.escape, {*_IN_HOME, *in_flatpak, *_ON_WINDOWS}))
    return re.compile(f"(({'|'.join(_OTHER_HOMES)})/({names})|{_OF_OTHER_LOGINS})(?=/|$)".encode(), re.I)


def _resolve_links(stores: Iterable[bytes]) -> dict[bytes, bytes]:
    """Return the real paths that hold the contents of stores, each with its store."""
    return {
        os.fsencode(name_outside(Path(os.fsdecode(os.path.realpath(path))))): store
        for store in stores
        for path in (store, *map(os.fsencode, _list_links(Path(os.fsdecode(store)))))
    }


def _list_links(store: Path) -> list[Path]:
    """Return the symbolic links to files in a store.

    Managers of settings link single files, such as `~/.ssh/id_ed25519`, to a folder of their own.
    """
    try:
        return [child for child in store.iterdir() if child.is_symlink() and child.is_file()]
    except OSError:
        return []
