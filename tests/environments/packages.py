"""Small wheels, an index in a folder, and interpreters with packages of their own."""

import base64
import hashlib
import os
import shutil
import site
import subprocess
import sys
import zipfile

from meshwit.environments.caller import package_folders
from meshwit.environments.installer import find_uv
from meshwit.environments.inventory import inventory_of
from meshwit.environments.package_files import list_recorded

FOREIGN = "py3-none-macosx_11_0_ppc"


def uv(*arguments):
    subprocess.run([find_uv(), "--quiet", *map(str, arguments)], check=True)


def publish(index, name, version, *requires, tag="py3-none-any", code="", files=None):
    """Add a wheel, whose module has the same name, to an index."""
    info = f"{name}-{version}.dist-info"
    headers = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}"]
    content = {
        f"{name}/__init__.py": f"__version__ = {version!r}\n{code}\n",
        f"{info}/METADATA": "\n".join([*headers, *(f"Requires-Dist: {each}" for each in requires), ""]),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
        **(files or {}),
    }
    (folder := index / name).mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(file := folder / f"{name}-{version}-{tag}.whl", "w") as wheel:
        for path, text in content.items():
            wheel.writestr(path, text)
        rows = [f"{path},sha256={_digest(text)},{len(text)}" for path, text in content.items()]
        wheel.writestr(f"{info}/RECORD", "\n".join([*rows, f"{info}/RECORD,,\n"]))
    (folder / "index.html").write_text(
        "".join(f'<a href="{each.name}">{each.name}</a>' for each in folder.glob("*.whl"))
    )
    return file


def _digest(text):
    return base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).decode().rstrip("=")


def install_from_folder(packages, name, version, **options):
    """As after `pip install ./folder`."""
    origin = {f"{name}-{version}.dist-info/direct_url.json": '{"dir_info": {}, "url": "file:///folder"}'}
    install(packages, name, version, files=origin, **options)


def install(packages, name, version, *requires, **options):
    """Put a package into a folder as if it came from an index, even if it is for another platform."""
    with zipfile.ZipFile(publish(packages.parent / "wheels", name, version, *requires, **options)) as wheel:
        wheel.extractall(packages)


def copied_python(folder, *requirements):
    """Make a virtual environment with copies of some packages of the tests, and return its package folder."""
    uv("venv", "--no-project", "--python", sys.executable, folder)
    packages, installed = next(folder.rglob("site-packages")), inventory_of(package_folders())
    for pin in installed.pin_packages((), requirements, {}).pins:
        for file in map(os.fsdecode, list_recorded(package := installed.packages[pin.name]).files):
            if not (name := os.path.relpath(file, package.info.parent.resolve())).startswith(".."):
                (packages / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(file, packages / name)
    return packages


def layered_python(folder):
    """An interpreter that also sees the packages of the tests, and its own package folder."""
    uv("venv", "--no-project", "--python", sys.executable, folder)
    packages = next(folder.rglob("site-packages"))
    (packages / "tests.pth").write_text(f"import site; list(map(site.addsitedir, {site.getsitepackages()}))\n")
    return str(folder / "bin" / "python"), packages
