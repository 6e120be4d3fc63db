"""Credentials stay on their device wherever they are stored, and tasks can do without them. All files are dummies."""

import os
import re
import sys

import pytest

from meshwit.workspace.file_view.queries import FileBlocks, ReadBlocks, ViewFaultError
from tests.file_view.system_stand_ins import write_files
from tests.portability import needs_linux

pytestmark = needs_linux("file views")
if sys.platform == "linux":
    from meshwit.workspace.file_view.caller_files import CallerFiles
    from meshwit.workspace.file_view.exports import ExportedFiles


@pytest.mark.parametrize(
    ("name", "variables"),
    [
        ("snap/firefox/common/.mozilla/firefox/p/logins.json", {}),
        ("snap/chromium/common/chromium/Default/Cookies", {}),
        ("snap/brave/412/.config/BraveSoftware/Cookies", {}),
        (".var/app/org.mozilla.firefox/.mozilla/key4.db", {}),
        (".var/app/com.google.Chrome/config/google-chrome/Cookies", {}),
        (".config/mozilla/firefox/p/key4.db", {}),
        (".config/git/credentials", {"XDG_CONFIG_HOME": "~/settings"}),
        ("settings/git/credentials", {"XDG_CONFIG_HOME": "~/settings"}),
        ("run/containers/auth.json", {"XDG_RUNTIME_DIR": "~/run"}),
        ("second", {"KUBECONFIG": "~/first:~/second"}),
        ("ticket", {"KRB5CCNAME": "FILE:~/ticket"}),
        ("rust/credentials.toml", {"CARGO_HOME": "~/rust/"}),
        ("hub", {"HF_TOKEN_PATH": "~/hub", "HF_HOME": "~/models"}),
    ],
)
def test_a_store_is_not_served(tmp_path, name, variables):
    write_files(tmp_path, {name: "dummy"})
    variables = {key: value.replace("~", str(tmp_path)) for key, value in {"HOME": "~", **variables}.items()}
    path = os.fsencode(tmp_path / name)
    query = ReadBlocks(FileBlocks(path, CallerFiles().status(path), [0]))
    with pytest.raises(ViewFaultError, match=r"private.*--local"):
        ExportedFiles(os.fsencode(tmp_path), variables, ()).answer(query)


@pytest.mark.parametrize(
    ("path", "is_private"),
    [
        (b"/tmp/krb5cc_61001_dummy", True),
        (b"/mnt/c/Users/dummy/.ssh/id", True),
        (b"/mnt/c/Users/dummy/AppData/Roaming/Mozilla/x", True),
        (b"/mnt/c/Users/dummy/.sshfs/data", False),
        (b"/home/dummy/snap/firefox/common/Downloads/data", False),
        (b"/home/dummy/.config/git/config", False),
        (b"/home/dummy/.var/app/org.blender.Blender/config/blender", False),
    ],
)
def test_only_stores_are_private(tmp_path, path, is_private):
    assert ExportedFiles(os.fsencode(tmp_path), {"HOME": "/home/dummy"}, ()).is_private(path) == is_private


@pytest.mark.processes
@pytest.mark.parametrize(
    ("setup", "file"),
    [
        ("true", "~/.netrc"),
        pytest.param("ln -sf $PWD/linked ~/.npmrc", "~/.npmrc", marks=pytest.mark.long),
        pytest.param("export HF_HOME=~/models; mkdir -p $HF_HOME", "~/models/token", marks=pytest.mark.long),
    ],
)
def test_the_named_remedy_lets_a_task_count_without_the_store(away, setup, file):
    write_files(away.folder, {"fetch": f"cat {file} || echo anonymous"})
    refused = away(f"{setup}; echo dummy > {file}; each sh ::: fetch", 1)
    remedy = re.search(r"--local [^,]+", refused.stderr)[0]
    assert away(f"{setup}; each {remedy} sh ::: fetch").stdout == "anonymous\n"


@pytest.mark.processes
def test_a_hidden_store_is_neither_listed_nor_replaced(away):
    done = away("echo dummy > ~/.pypirc; each --local ~/.pypirc 'ls -A ~; echo {} > ~/.pypirc' ::: new", 1)
    assert away.folder.name in done.stdout and ".pypirc" not in done.stdout
    assert away("cat ~/.pypirc").stdout == "dummy\n"


@pytest.mark.long
def test_a_task_gets_the_store_in_its_devices_home(away, desk):
    write_files(desk.devices[1].folder / "user", {".aws/credentials": "worker's"})
    away("mkdir ~/.aws; echo dummy | tee ~/.aws/credentials ~/.pgpass")
    assert away("each --local ~/.aws cat ::: ~/.aws/credentials").stdout == "worker's"
    program = """import meshwit, pathlib
def read():
    return (pathlib.Path.home() / ".aws/credentials").read_text(), (pathlib.Path.home() / ".pgpass").exists()
print(*meshwit.Executor(requires="not home", local=["~/.aws/credentials", "~/.pgpass"]).submit(read).result())
"""
    write_files(away.folder, {"read.py": program})
    assert away("python read.py").stdout == "worker's False\n"
