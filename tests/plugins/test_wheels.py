"""Controller packages are built in place and list their controllers."""

import os
import re
import shutil
import site
import socket
import subprocess
import sys
import venv
import zipfile
from importlib.util import find_spec
from pathlib import Path

import pytest

from meshwit.plugins.wheels import InstallError, build_wheel, controllers_in, verify_wheel

pytestmark = pytest.mark.processes

BACKEND = """
import zipfile

def build_wheel(folder, config_settings=None, metadata_directory=None):
    name = "weather-1.0-py3-none-any.whl"
    with zipfile.ZipFile(f"{folder}/{name}", "w") as archive:
        archive.writestr("weather.py", "")
        archive.writestr("weather-1.0.dist-info/METADATA", "Metadata-Version: 2.1\\nName: weather\\nVersion: 1.0\\n")
        archive.writestr("weather-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\\nTag: py3-none-any\\n")
        archive.writestr("weather-1.0.dist-info/entry_points.txt", POINTS)
    return name

POINTS = '''
[console_scripts]
weather = weather:main
[meshwit.controllers]
weather = weather:Weather
'''
"""
PROJECT = """
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
"""


def test_a_folder_is_built_and_never_searched_for_by_its_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    package = tmp_path / "weather"
    package.mkdir()
    (package / "backend.py").write_text(BACKEND)
    (package / "pyproject.toml").write_text(PROJECT)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PIP_NO_INDEX", "1")

    wheel = build_wheel(Path("weather"), tmp_path)

    assert controllers_in(wheel) == ["weather:Weather"]
    assert build_wheel(wheel, tmp_path) == wheel
    (package / "pyproject.toml").write_text("[build-system]\nrequires = ['no-such-builder']\n")
    with pytest.raises(InstallError, match="no-such-builder cannot be fetched: no package index offers it"):
        build_wheel(Path("weather"), tmp_path)
    monkeypatch.delenv("PIP_NO_INDEX")
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    with socket.create_server(("127.0.0.1", 0)) as taken:  # a port of these tests at which nobody answers
        monkeypatch.setenv("PIP_INDEX_URL", f"http://127.0.0.1:{taken.getsockname()[1]}/simple")
    with pytest.raises(InstallError, match="no-such-builder cannot be fetched: the package index cannot be reached"):
        build_wheel(Path("weather"), tmp_path)


def test_a_package_is_loaded_before_it_replaces_anything(tmp_path: Path) -> None:
    wheel = tmp_path / "weather-1.0-py3-none-any.whl"
    good = "from meshwit.plugins import *\nclass Weather(Controller):\n @activity\n def Now(self) -> Int:\n  return 1\n"
    for source, fault in {
        good: "",
        f"import rivers\n{good}": "No module named 'rivers' (the package consists of weather.py)",
        good.replace(" -> Int", ""): "Weather.Now: the result has no annotation",
        good.replace("@activity", "@activity(name='Text.Length')"): "`Text.Length` is claimed by two controllers",
        f"import os\nos.write(2, b'no licence')\nos._exit(3)\n{good}": "no licence",
    }.items():
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.writestr("weather.py", source)
            archive.writestr("weather-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: weather\nVersion: 1.0\n")
            archive.writestr("weather-1.0.dist-info/entry_points.txt", "[meshwit.controllers]\nw = weather:Weather\n")
        if not fault:
            verify_wheel(wheel)
            continue
        with pytest.raises(InstallError, match=re.escape(fault)):
            verify_wheel(wheel)


INSTALL = """
import pathlib, sys
if sys.argv[1] == "uv":
    sys.modules["pip"] = None  # the environment of the tests may have it
from meshwit.plugins.wheels import InstallError, build_wheel, install_wheel
for package in map(pathlib.Path, sys.argv[2:]):
    try:
        wheel = build_wheel(package, package / "dist")
        install_wheel(wheel.name, wheel.read_bytes())
        print("installed")
    except InstallError as error:
        print(*str(error).split())
"""


def write_wheel(folder: Path, name: str, *requirements: str) -> Path:
    wheel, about = folder / f"{name}-1.0-py3-none-any.whl", f"{name}-1.0.dist-info"
    requires = "".join(f"Requires-Dist: {each}\n" for each in requirements)
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr(f"{about}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n{requires}")
        archive.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{about}/RECORD", "")
    return wheel


@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_only_compatible_dependencies_are_installed(tmp_path: Path, installer: str) -> None:
    if not (shutil.which("uv") if installer == "uv" else find_spec("pip")):
        pytest.skip(f"there is no {installer} here")
    venv.create(tmp_path / "venv", symlinks=os.name != "nt")
    packages = next((tmp_path / "venv").rglob("site-packages"))
    lines = [f"import site; site.addsitedir({each!r})\n" for each in site.getsitepackages()]
    (packages / "tests.pth").write_text("".join(lines))
    for name in ("websockets", "pygments", "rivers"):
        write_wheel(tmp_path, name)
    source = tmp_path / "source"
    source.mkdir()
    good = write_wheel(source, "good", "meshwit>=0.1", "rivers", "absent; extra == 'test'")
    (source / "pyproject.toml").write_text(PROJECT)
    (source / "backend.py").write_text(
        f"import shutil\ndef build_wheel(folder, *_, **__):\n shutil.copy({good.name!r}, folder)\n return {good.name!r}"
    )
    needs = {"direct": "websockets<11", "indirect": "pygments<2", "future": "meshwit>=99"}
    refused = [write_wheel(tmp_path, name, need) for name, need in needs.items()]
    (tmp_path / "uv.toml").write_text(f"no-index = true\nno-cache = true\nfind-links = ['{tmp_path}']")
    offline = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(tmp_path), "UV_CONFIG_FILE": str(tmp_path / "uv.toml")}
    python = tmp_path / "venv" / ("Scripts" if sys.platform == "win32" else "bin") / "python"

    command = [python, "-c", INSTALL, installer, *refused, source]
    output = subprocess.check_output(command, env=os.environ | offline, text=True)

    direct, indirect, future, accepted = output.splitlines()
    assert "websockets<11" in direct and "websockets>=" in direct
    assert "pygments<2" in indirect and ">=2." in indirect, "rich needs it"
    assert future.startswith("it needs meshwit>=99, but this is meshwit")
    assert accepted == "installed"
    assert sorted(each.stem for each in packages.glob("*.dist-info")) == ["good-1.0", "rivers-1.0"]
