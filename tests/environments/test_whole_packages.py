"""Which files make up an installed package, and in which order a job takes packages along."""

import json
import os
import subprocess
import sys

import pytest

from meshwit.environments.inventory import Inventory
from meshwit.environments.package_order import LIMIT_VARIABLE, Need, find_budget, rank_packages
from meshwit.environments.system_packages import find_owners
from meshwit.files.blob_store import BlobStore
from meshwit.peer.delivery.software.package_queue import PackageQueue
from meshwit.peer.delivery.software.package_sets import store_package
from meshwit.pycall.interpreters.probing import probe_python
from meshwit.workspace.ahead.change_sets import FolderState
from tests.environments.packages import copied_python, install

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux sends the files of packages")


def touch(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)
    return [bytes(folder / name) for name in names]


def test_used_packages_come_before_their_extras_and_the_rest(tmp_path):
    packages = tmp_path / "site-packages"
    install(packages, "frames", "1", "arrays", 'sheets>=1; extra == "excel"', 'absent; extra == "sql"')
    for name, *requires in (("arrays",), ("sheets", "zips"), ("zips",), ("notebook", "frames")):
        install(packages, name, "1", *requires)
    assert rank_packages(Inventory([packages]), ["frames"]) == {
        **dict.fromkeys(("frames", "arrays"), Need.USED),
        **dict.fromkeys(("sheets", "zips"), Need.OPTIONAL),
        "notebook": Need.UNKNOWN,
    }


def test_the_limit_can_be_changed():
    settings = {}, {LIMIT_VARIABLE: "5 GB"}, {LIMIT_VARIABLE: "0"}
    assert [find_budget(each, 10**12).size for each in settings] == [10**9, 5 * 10**9, 0]
    with pytest.raises(ValueError, match=LIMIT_VARIABLE):
        find_budget({LIMIT_VARIABLE: "all"}, 10**12)


@pytest.mark.processes
@on_linux
def test_the_queue_has_all_recorded_files_of_a_python_and_no_others(tmp_path):
    packages = copied_python(tmp_path / "env")
    for name, size in (("used", 900), ("small", 10), ("large", 5000), ("traced", 9000)):
        install(packages, name, "1", code="#" * size)
    touch(packages, "used/password.txt", "copied/__init__.py")
    queue, python = PackageQueue(), probe_python([str(tmp_path / "env/bin/python")])
    started = queue.add_python(python, ["used"])
    assert bytes(tmp_path / "env/pyvenv.cfg") in started
    queue.note_used([bytes(packages / "traced/__init__.py")])
    taken = {}
    while package := queue.peek():
        queue.remove(package)
        taken[package.files.name] = package.files.files
    assert list(taken) == ["used", "traced", library := f"Python {python.version}", "small", "large"]
    assert [package.files.name for package in queue.left_out] == ["copied"]
    assert sorted(map(os.path.basename, taken["used"])) == [b"METADATA", b"RECORD", b"WHEEL", b"__init__.py"]
    assert os.fsencode(os.path.realpath(json.__file__)) in taken[library]
    assert not any(b"site-packages" in file for file in taken[library])


@on_linux
def test_dpkg_and_conda_name_the_owners_of_files(tmp_path):
    program, module, library, other = touch(tmp_path, "bin/lua", "share/a.lua", "lib/libz.so", "lib/libpng.so")
    lists = {"lua-base": program, "lua-modules": module, "zlib1g:amd64": library, "libpng": other}
    for name, file in lists.items():
        touch(tmp_path, f"dpkg/info/{name}.list")
        (tmp_path / f"dpkg/info/{name}.list").write_bytes(b"/.\n%s\n%s\n/gone\n" % (os.path.dirname(file), file))
    sources = {"lua-base": "lua (5.4)", "lua-modules": "lua", "zlib1g": "zlib", "libpng": "zlib"}
    (tmp_path / "dpkg/status").write_text("".join(f"Package: {a}\nSource: {b}\n\n" for a, b in sources.items()))
    used, plugin, _, _ = touch(
        tmp_path, "env/lib/rt.so", "env/lib/core.so", "env/lib/own.so", "env/conda-meta/bad.json"
    )
    (tmp_path / "env/conda-meta/mkl.json").write_text(
        json.dumps({"name": "mkl", "files": ["lib/rt.so", "lib/core.so"]})
    )
    found = dict(find_owners({library, used}, {program}, tmp_path / "dpkg"))
    assert found == {"mkl": (plugin, used), "lua-base": (program,), "lua-modules": (module,), "zlib1g": (library,)}


@pytest.mark.processes
@pytest.mark.skipif(not os.path.exists("/var/lib/dpkg/status"), reason="needs dpkg")
def test_the_owner_of_sed_has_the_files_that_dpkg_lists():
    listed = subprocess.check_output(["dpkg", "--listfiles", "sed"]).splitlines()
    [(name, files)] = find_owners({os.path.realpath(b"/bin/sed")})
    assert name == "sed" and set(map(os.path.realpath, files)) == set(
        map(os.path.realpath, filter(os.path.isfile, listed))
    )


@on_linux
def test_a_package_keeps_its_blobs_until_a_file_changes(tmp_path):
    files = {file: file for file in touch(tmp_path, "a.py", "b/a.py", "empty", "large")}
    (tmp_path / "empty").write_bytes(b"")
    (tmp_path / "large").write_bytes(os.urandom(10**6))
    first = store_package(files, store := BlobStore(tmp_path / "blobs"))
    os.link(tmp_path / "a.py", tmp_path / "in another environment")
    assert store_package(files, store).inputs == first.inputs and not first.outputs
    (tmp_path / "a.py").write_text("changed")
    second = store_package(files, store)
    assert second.software != first.software
    (state := FolderState(store, with_packages=True)).add(second)
    for file in files:
        with (tmp_path / "copy").open("wb") as copy:
            state.find(file).write(copy, store)
        assert (tmp_path / "copy").read_bytes() == (tmp_path / os.fsdecode(file)).read_bytes()
