"""Builds are equal exactly if the packages have the same contents, however they were installed."""

import os
import shutil
import subprocess
import sys
from importlib import metadata

import pytest

from meshwit.model.activity_warnings import collect_warnings
from meshwit.peer.monitors.install_watch import InstallWatch
from meshwit.plugins.builds import LARGE_BYTES, builds_differ
from meshwit.plugins.packages import ChangeCheck, describe_change, installed_packages, with_change_warning
from meshwit.plugins.wheels import packages_in
from tests.environments.packages import publish, uv

POINTS = "[meshwit.controllers]\nlab = lab:Lab\n[console_scripts]\nlab = lab:main\n"
FILES = {"lab/__init__.py": b"FACTOR = 1\nOFFSET = 0\n", "lab/table.csv": b"a,b\n1,2\n", "lab/model.bin": b"\0\r\n"}
LINUX, WINDOWS = "cp311-cp311-manylinux_2_28_x86_64", "cp311-cp311-win_amd64"


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_CACHE", str(tmp_path / "cache"))


def lay_out(site, files, tag="py3-none-any", *, is_editable=False):
    about = {"METADATA": "Name: lab\nVersion: 1.0\n", "entry_points.txt": POINTS, "WHEEL": f"Tag: {tag}\n"}
    about["RECORD"] = "".join(f"{name},,\n" for name in (["lab.pth"] if is_editable else files))
    for name, content in (files | {f"lab-1.0.dist-info/{name}": text.encode() for name, text in about.items()}).items():
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        (site / name).write_bytes(content)
    return site


def read(site):
    (distribution,) = metadata.distributions(path=[str(site)])
    return installed_packages(distribution.entry_points.select(group="meshwit.controllers"))["lab"]


def differ(one, other):
    return builds_differ(read(one).build, read(other).build)


@pytest.mark.parametrize(
    ("change", "is_other"),
    [
        ({"lab/__init__.py": b"FACTOR = 2\nOFFSET = 0\n"}, True),
        ({"lab/table.csv": b"a,b\n1,3\n"}, True),
        ({"lab/more/.settings": b""}, True),
        ({"lab_common.py": b""}, True),
        ({"../share/lab/weights": b"1"}, True),
        ({"lab/model.bin": b"\0\n"}, True),
        ({"lab/receptor.pdb": b"ATOM      1  N\n"}, True),
        ({"lab-1.0.data/scripts/tool": b"#!python", "lab-1.0.data/headers/lab.h": b""}, False),
        ({"lab/__init__.py": b"FACTOR = 1\r\nOFFSET = 0\r\n", "lab/table.csv": b"a,b\r\n1,2\r\n"}, False),
        ({"lab/__pycache__/__init__.cpython-313.pyc": b"\0", "lab/.DS_Store": b"\0"}, False),
        ({"../bin/lab": b"#!/opt/python", "../Scripts/lab.exe": b"MZ", "lab-1.0.dist-info/INSTALLER": b"uv"}, False),
    ],
)
def test_only_contents_count(tmp_path, change, is_other):
    reordered = dict(reversed((FILES | change).items()))
    assert differ(lay_out(tmp_path / "a/site", FILES), lay_out(tmp_path / "b/site", reordered)) == is_other


@pytest.mark.parametrize("width", [1, 2, 6])
def test_line_ends_between_chunks_do_not_count(tmp_path, width):
    text = (b"x" * width + b"\n") * LARGE_BYTES
    unix, windows = ({**FILES, "lab/long.txt": each} for each in (text, text.replace(b"\n", b"\r\n")))
    assert not differ(lay_out(tmp_path / "a", unix), lay_out(tmp_path / "b", windows))


def test_native_code_counts_within_a_platform(tmp_path):
    native = {"lab/fast.so": b"\x7fELF\0one", "lab/tool": b"\x7fELF\0", "lab.libs/libz-1f.so.1": b"\x7fELF\0"}
    for_windows = FILES | {"lab/fast.pyd": b"MZ\x90\0", "lab/tool.exe": b"MZ\x90\0"}
    linux = lay_out(tmp_path / "linux", FILES | native, LINUX)
    assert not differ(linux, lay_out(tmp_path / "windows", for_windows, WINDOWS))
    assert not differ(linux, lay_out(tmp_path / "pure", FILES))
    rebuilt = FILES | native | {"lab/fast.so": b"\x7fELF\0two"}
    assert not differ(linux, lay_out(tmp_path / "arm", rebuilt, LINUX.replace("x86_64", "aarch64")))
    assert differ(linux, lay_out(tmp_path / "rebuilt", rebuilt, LINUX))
    assert differ(linux, lay_out(tmp_path / "extended", rebuilt | {"lab/more.so": b"\x7fELF\0"}, LINUX))
    assert differ(linux, lay_out(tmp_path / "changed", for_windows | {"lab/table.csv": b""}, WINDOWS))


@pytest.mark.long
def test_pip_and_uv_install_the_build_of_the_wheel(tmp_path):
    files = {"lab-1.0.dist-info/entry_points.txt": POINTS, "lab/table.csv": "a,b\n"}
    wheel = publish(tmp_path, "lab", "1.0", files=files)
    uv("pip", "install", "--python", sys.executable, "--no-cache", "--target", tmp_path / "uv", wheel)
    command = [sys.executable, "-m", "pip", "install", "-q", "--no-index", "--target", tmp_path / "pip", wheel]
    subprocess.run(command, check=True)
    by_uv, by_pip = read(tmp_path / "uv"), read(tmp_path / "pip")
    assert by_uv.files != by_pip.files
    assert by_uv.build == by_pip.build == packages_in(wheel)["lab"].build


def test_an_editable_installation_has_the_build_of_its_folder(tmp_path, monkeypatch):
    installed = lay_out(tmp_path / "installed", FILES)
    editable = lay_out(tmp_path / "editable", {}, is_editable=True)
    source = shutil.copytree(installed / "lab", tmp_path / "source" / "lab")
    monkeypatch.syspath_prepend(source.parent)
    for litter in (".table.csv.swp", "table.csv~", ".gitignore"):
        (source / litter).write_text("x")
    assert not differ(installed, editable)
    (source / "table.csv").write_text("a,b\n")
    assert differ(installed, editable)


def test_edits_are_noticed_but_only_changed_files_stop_work(tmp_path, monkeypatch):
    site = lay_out(tmp_path / "site", FILES, is_editable=True)
    monkeypatch.syspath_prepend(site)
    loaded = installed_packages()
    watch, table = InstallWatch(loaded), site / "lab/table.csv"

    def look():
        watch.look()
        return watch.look(), describe_change(loaded["lab"])

    os.utime(table, (1, 1))
    assert look() == ("", "")
    (site / "lab/download.bin").write_bytes(b"\0")
    os.utime(site / "lab", (2, 2))
    assert look() == ("lab 1.0", "")
    table.write_bytes(b"a,b\n1,3\n")
    assert look() == ("lab 1.0", "lab/table.csv of lab was changed since this peer started: restart the peer")


def test_a_job_may_write_to_the_data_of_its_package_but_not_to_its_code(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(site := lay_out(tmp_path / "site", FILES))
    monkeypatch.setattr("meshwit.plugins.packages._PAUSE_PER_CHECK", 0)
    check = ChangeCheck(installed_packages())
    assert check(["lab:Lab"], "first") == ""
    (site / "lab/table.csv").write_text("a log line")
    assert check(["lab:Lab"], "first") == ""
    assert all("table.csv" in check(["lab:Lab"], job) for job in ("", "second", "second"))
    (site / "lab/__init__.py").write_text("FACTOR = 10")
    assert "__init__.py" in check(["lab:Lab"], "first")


def test_a_step_warns_once_of_a_file_that_changes_under_it(tmp_path, monkeypatch):
    monkeypatch.setattr("meshwit.plugins.packages._LOOK_EVERY_S", 0)
    monkeypatch.setattr("meshwit.plugins.packages._PAUSE_PER_LOOK", 0)
    site = lay_out(tmp_path / "site", FILES)
    run = with_change_warning(str, [read(site)])
    with collect_warnings() as warnings:
        assert (run(1), warnings) == ("1", [])
        (site / "lab/table.csv").write_text("edited")
        assert (run(2), [(each.code, each.location) for each in warnings]) == ("2", [("file-edited", "lab/table.csv")])
        warnings.clear()
        assert (run(3), warnings) == ("3", [])


def test_distributions_that_share_a_namespace_all_count(tmp_path):
    def build(*sites):
        found = metadata.distributions(path=list(map(str, sites)))
        points = [point for each in found for point in each.entry_points.select(group="meshwit.controllers")]
        return installed_packages(points)["lab"].build

    one, two, changed = (
        lay_out(tmp_path / name, {f"lab/{module}.py": code})
        for name, module, code in (("one", "a", b"1"), ("two", "b", b"2"), ("changed", "a", b"3"))
    )
    assert build(one, two) == build(two, one) != build(changed, two)


def test_a_large_file_is_read_once(tmp_path):
    site = lay_out(tmp_path / "site", FILES | {"lab/model.bin": bytes(2 * LARGE_BYTES)})
    model, before = site / "lab/model.bin", read(site).build
    status = model.stat()
    model.write_bytes(b"\0\1" * LARGE_BYTES)
    os.utime(model, ns=(status.st_atime_ns, status.st_mtime_ns))
    assert read(site).build == before, "only reading it again would show this change"
    os.utime(model, (1, 1))
    after = read(site).build
    assert after != before
    (stored,) = (tmp_path / "cache" / "controllers").iterdir()
    stored.write_bytes(b"damaged")
    assert read(site).build == after
