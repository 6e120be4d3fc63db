"""Outputs get the rights and attributes that they would get without meshwit, on the disks that people use."""

import os
import shutil
import struct
import sys
from types import SimpleNamespace

import pytest

from meshwit.system.disks.inherited_modes import inherit_mode
from meshwit.system.disks.rewritten_files import replace_on_macos, replace_on_windows, replace_rewritten
from tests.accounts import with_view_and_copies
from tests.file_view.user_hosts import desk_of
from tests.workspace.disk_images import mounted

pytestmark = pytest.mark.processes


@pytest.fixture
def desk(overrides):
    if not (shutil.which("bindfs") and shutil.which("setfacl")):
        pytest.skip("needs bindfs and acl")
    with desk_of(1, has_peers=False, variables=overrides) as made:
        yield made


@pytest.mark.sample(1)
@with_view_and_copies
def test_a_share_whose_files_all_belong_to_root(desk):
    """This stands in for SMB without `uid=`, which `python -m tests.systems booted` mounts."""
    shell = desk.shell("nas")
    (server := desk.base / "server").mkdir()
    with mounted(shell.folder, "bindfs", "--force-user=root", "--perms=0777", server):
        script = 'Job:Write() { Files.WriteText("b", "script"); Files.Copy("a", "copy"); }'
        shell(f"printf '2\\n1\\n' > a; echo old > b; echo '{script}' > write.wit")
        shell("touch -d 2020-01-01 a || chmod 600 a", code=1)
        before = shell.files()
        shell("each --title sorting 'mkdir new; sort {} > new/out; echo new > c; mv c b' ::: a")
        assert shell("cat new/out b; meshwit run write.wit >&2; cat copy b").stdout == "1\n2\nnew\n2\n1\nscript"
        shell("meshwit undo Write && meshwit undo sorting && rm -r .meshwit-undo")
        assert shell.files() == before


@pytest.mark.long
def test_a_script_replaces_files_below_a_read_only_root_on_another_disk(desk):
    shell = desk.shell("data")
    with mounted(shell.folder, "mount", "-t", "tmpfs", "-o", "mode=755", "none"):
        (shell.folder / "write.wit").write_text('Job:Write() { Files.WriteText("out/a", "new"); }')
        (shell.folder / "out").mkdir()
        desk.give(shell.folder / "out")
        line = "echo old > out/a; meshwit run write.wit >&2 && cat out/a && meshwit undo Write && cat out/a"
        assert shell(line).stdout == "newold\n"


@pytest.mark.sample(2)
@pytest.mark.parametrize("acl", ["d:g:users:rwx,d:o::-", "d:u:nobody:r,d:g::rx,d:o::-"])
@with_view_and_copies
def test_a_folder_with_a_default_acl(desk, acl):
    line = "echo > file; mkdir -p d/e; echo > d/e/file; echo > key; chmod 600 key; cp /bin/true tool; chmod 700 tool"
    listings = []
    for name, run in ("direct", line), ("meshwit", f"each '{line}; : {{}}' ::: 1"):
        shell = desk.shell(name)
        listings.append(shell(f"chmod g+s .; setfacl -m {acl} . && {run} && find . | sort | xargs getfacl").stdout)
    assert listings[0] == listings[1]


@pytest.mark.parametrize(
    ("mode", "umask", "expected"),
    [(0o644, 0o022, 0o660), (0o755, 0o022, 0o770), (0o640, 0o027, 0o660), (0o444, 0o022, 0o444), (0o600, 0o077, 0o600)],
)
def test_only_the_umasks_own_mode_is_replaced(mode, umask, expected):
    assert inherit_mode(mode, 0o770, umask) == expected


@pytest.fixture
def versions(tmp_path):
    for name in ("file", "new"):
        (tmp_path / name).write_text(name)
    os.utime(tmp_path / "new", (2_000_000_000,) * 2)
    return tmp_path / "new", tmp_path / "file"


def test_a_rewritten_file_has_the_new_content_and_time(versions):
    new, file = versions
    before = file.stat()
    replace_rewritten(new, file)
    assert (file.read_text(), file.stat().st_mtime, new.exists()) == ("new", 2_000_000_000, False)
    if sys.platform == "darwin":
        assert file.stat().st_birthtime == before.st_birthtime


def test_a_rewritten_file_keeps_its_attributes_with_a_stand_in_for_macos(versions):
    """The stand-in follows copyfile(3), getattrlist(2) and setattrlist(2), and stores attributes by inode."""
    new, file = versions
    original = {"created": (1_500_000_000, 7), "acl": "group:staff allow write", "xattr": "Red"}
    stored = {file.stat().st_ino: original, new.stat().st_ino: {}}

    def getattrlist(path, request, reply, size, options):
        assert struct.unpack("=HH5I", request) == (5, 0, 0x200, 0, 0, 0, 0)
        reply.raw = struct.pack("=Iqq", 20, *stored[os.stat(path).st_ino]["created"])[: size.value]
        return 0

    def setattrlist(path, request, values, size, options):
        stored[os.stat(path).st_ino]["created"] = struct.unpack("=qq", values[: size.value])

    def copyfile(source, target, state, flags):
        names = [name for bit, name in enumerate(["acl", "stat", "xattr", "data"]) if flags >> bit & 1]
        stored[os.stat(target).st_ino] |= {name: stored[os.stat(source).st_ino][name] for name in names}
        os.utime(target)

    replace_on_macos(SimpleNamespace(getattrlist=getattrlist, setattrlist=setattrlist, copyfile=copyfile), new, file)
    assert (file.read_text(), file.stat().st_mtime, stored[file.stat().st_ino]) == ("new", 2_000_000_000, original)


@pytest.mark.parametrize("failure", ["", "ERROR_UNABLE_TO_REMOVE_REPLACED", "ERROR_UNABLE_TO_MOVE_REPLACEMENT"])
def test_the_new_content_arrives_with_a_stand_in_for_windows(versions, failure):
    """The stand-in leaves the files as the documentation of `ReplaceFileW` describes for each outcome."""
    calls = []

    def replace(replaced, replacement, backup, flags, *reserved):
        calls.append((replacement, replaced))
        if failure != "ERROR_UNABLE_TO_REMOVE_REPLACED":
            os.remove(replaced)
        if not failure:
            os.rename(replacement, replaced)
        return not failure

    replace_on_windows(SimpleNamespace(ReplaceFileW=replace), *versions)
    assert calls == [tuple(map(str, versions))] and versions[1].read_text() == "new"
