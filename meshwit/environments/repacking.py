"""Copies an installed package: into a wheel for another device, or directly into another environment."""

import csv
import io
import os
import re
import shutil
import zipfile
from pathlib import Path, PurePosixPath
from typing import Final

from meshwit.environments.inventory import InstalledPackage
from meshwit.system import SYSTEM

_OF_INSTALLER: Final = ("RECORD", "INSTALLER", "REQUESTED", "direct_url.json", "uv_cache.json", "uv_build.json")
_SCRIPT_FOLDERS: Final = ("bin", "Scripts")


def write_wheel(package: InstalledPackage, target: Path | io.BytesIO) -> None:
    """Write a reproducible, uncompressed wheel. Raises OSError, also if one of its modules is missing."""
    info, record = package.info, io.StringIO()
    generated = {each.name for each in package.distribution.entry_points if each.group.endswith("_scripts")}
    skipped = {f"{info.name}/{each}" for each in _OF_INSTALLER}
    with zipfile.ZipFile(target, "w") as wheel:
        for path, digest, size in package.records():
            name, source, is_script = path, os.path.join(info.parent, path), False
            if path.startswith("..") or os.path.isabs(path):
                parts = [each for each in PurePosixPath(path).parts if each != ".."]
                is_script = parts[0] in _SCRIPT_FOLDERS
                is_generated = is_script and parts[-1].removesuffix(".exe") in generated
                if is_generated or os.path.isabs(path) or not os.path.isfile(source):
                    continue
                name = "/".join([f"{info.stem}.data", *(["scripts", *parts[1:]] if is_script else ["data", *parts])])
            if name in skipped:
                continue
            skipped.add(name)
            entry, status = zipfile.ZipInfo(name), os.stat(source)
            entry.file_size, entry.external_attr = status.st_size, (status.st_mode | 0o644) << 16
            with open(source, "rb") as content, wheel.open(entry, "w") as packed:
                if is_script:
                    packed.write(re.sub(rb"\A#!.*python.*", b"#!python", content.readline(4096)))
                shutil.copyfileobj(content, packed, 1 << 20)
            csv.writer(record).writerow((name, digest, size))
        wheel.writestr(zipfile.ZipInfo(f"{info.name}/RECORD"), f"{record.getvalue()}{info.name}/RECORD,,\r\n")


def link_package(package: InstalledPackage, source: Path, target: Path) -> None:
    """Add a package of the environment `source` to its sibling `target`, sharing the files. Raises OSError."""
    for path, _, _ in package.records():
        file = Path(os.path.normpath(package.info.parent / path))
        relative = file.relative_to(source)
        (copy := target / relative).parent.mkdir(parents=True, exist_ok=True)
        copy.unlink(missing_ok=True)  # packages may overlap, and writing would change every link
        if relative.parts[0] in _SCRIPT_FOLDERS:  # the names are equally long, so binary launchers stay valid
            copy.write_bytes(file.read_bytes().replace(source.name.encode(), target.name.encode()))
            shutil.copymode(file, copy)
        else:
            link_file(file, copy)


def link_file(file: Path, copy: Path) -> None:
    """Link a file, or copy it where that is impossible. Raises OSError."""
    try:
        SYSTEM.hard_link(file, copy)
    except OSError:
        shutil.copy2(file, copy)
