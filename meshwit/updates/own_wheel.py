"""Packs the meshwit that is running into a wheel, whether it is installed or a checkout."""

import base64
import hashlib
import io
import tomllib
import zipfile
from importlib import metadata
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.files.python_sources import BYTECODE_FOLDER

_PACKAGE: Final = Path(__file__).parents[1]
_WHEEL: Final = "Wheel-Version: 1.0\nGenerator: meshwit\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


class OwnWheel(NamedTuple):
    """A wheel. `digest` covers the files of its packages, since builds from git can share a version."""

    version: str
    digest: str
    data: bytes

    @property
    def name(self) -> str:
        """Its file name."""
        return f"meshwit-{self.version}-py3-none-any.whl"


def is_checkout() -> bool:
    """True if meshwit runs from its sources, which an update must not replace."""
    return Path(str(metadata.distribution("meshwit").locate_file("meshwit"))).resolve() != _PACKAGE.resolve()


def own_wheel() -> OwnWheel:
    """Raises OSError, and ImportError if meshwit is not installed."""
    installed = metadata.distribution("meshwit")
    files = {
        f"{prefix}/{file.relative_to(folder).as_posix()}": file.read_bytes()
        for prefix, folder in _find_folders(installed).items()
        for file in folder.rglob("*")
        if file.is_file() and file.parent.name != BYTECODE_FOLDER
    }
    digest, about = hashlib.sha256(_record(files)).hexdigest(), f"meshwit-{installed.version}.dist-info"
    for name in (
        "METADATA",
        "entry_points.txt",
        *(f"licenses/{each}" for each in installed.metadata.get_all("License-File", [])),
    ):
        files[f"{about}/{name}"] = (installed.read_text(name) or "").encode()
    files[f"{about}/WHEEL"] = _WHEEL.encode()
    files[f"{about}/RECORD"] = _record(files) + f"{about}/RECORD,,\n".encode()
    with zipfile.ZipFile(packed := io.BytesIO(), "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    return OwnWheel(installed.version, digest, packed.getvalue())


def _find_folders(installed: metadata.Distribution) -> dict[str, Path]:
    """The folders of the whole distribution, by their paths in its wheel."""
    root = _PACKAGE.parent
    if not is_checkout():
        packages = {file.parts[0] for file in installed.files or () if file.parts[1:] == ("__init__.py",)}
        return {name: root / name for name in {_PACKAGE.name, *packages}}
    with (root / "pyproject.toml").open("rb") as file:
        wheel = tomllib.load(file)["tool"]["hatch"]["build"]["targets"]["wheel"]
    sources = {name: name for name in wheel["packages"]} | wheel["force-include"]
    return {target: root / source for source, target in sources.items()}


def _record(files: dict[str, bytes]) -> bytes:
    return b"".join(
        b'"%s",sha256=%s,%d\n'
        % (name.encode(), base64.urlsafe_b64encode(hashlib.sha256(data).digest())[:-1], len(data))
        for name, data in sorted(files.items())
    )
