"""Views and the run cache follow the access lists of a group's folder, and the server of a network drive.

sshfs stands in for NFS: it also caches statuses, and leaves permissions to its server, whatever the modes say.
"""

import contextlib
import os
import subprocess

import pytest

from tests.file_view.system_stand_ins import write_files
from tests.file_view.user_hosts import desk_of
from tests.portability import require_programs

pytestmark = pytest.mark.processes

long = pytest.mark.long
SFTP_SERVER = "/usr/lib/openssh/sftp-server"
CREATE = """cd $1; umask 027
echo > file; mkdir -p new/inner; echo > new/inner/file; cp /bin/true program; echo > chosen; chmod 604 chosen
python -Sc 'import os; os.mknod("node", 0o646); os.mkdir("closed", 0o700); os.open("own", os.O_CREAT, 0o600)'
"""
MODES = "find . -printf '%p %m\\n' | sort"


@pytest.mark.parametrize(
    "setup", ["setfacl -m d:g:100:rwx,d:o::- .; chmod g+s .", "setfacl -m d:g::rx,d:o::rwx .", "chmod g+s ."]
)
def test_new_entries_get_the_modes_that_the_kernel_gives(away, setup):
    require_programs("setfacl")
    write_files(away.folder, {"create": CREATE + MODES})
    expected = away(f"{setup}; mkdir direct viewed; sh create direct").stdout
    assert away("each sh create ::: viewed").stdout == expected
    assert away(f"cd viewed; {MODES}").stdout == expected


@long
def test_the_cache_follows_a_default_acl(both):
    require_programs("setfacl")
    line = "each --cache 'mkdir -p out; head -c9 /dev/urandom | base64 > out/{}' ::: a; stat -c %a out out/a; cat out/a"
    first = both(f"setfacl -m d:g:100:rwx,d:o::- .; chmod g+s .; {line}").stdout
    assert first.split()[:2] == ["2770", "660"]
    assert both(line).stdout == both(f"rm -r out; {line}").stdout == first
    assert both(f"rm -r out; setfacl -m d:o::rx .; {line}").stdout.split()[:2] == ["2775", "664"]


@pytest.fixture(scope="module")
def mounted_desk():
    """Yield devices that have mounted the folder `server` as `share`."""
    require_programs("sshfs", SFTP_SERVER)

    def prepare(desk):
        write_files(desk.base, {"server/connect": f"#!/bin/sh\nexec {SFTP_SERVER}\n"})
        (mounted := desk.base / "share").mkdir()
        options = f"ssh_command={desk.base}/server/connect,allow_other,dir_cache=no,attr_timeout=600,entry_timeout=600"
        subprocess.run(["sshfs", "-o", options, f"localhost:{desk.base}/server", mounted], check=True)
        mounts.callback(subprocess.run, ["umount", "--lazy", mounted], check=True)

    with contextlib.ExitStack() as mounts, desk_of(2, prepare=prepare) as desk, mounts:
        yield desk


@pytest.mark.parametrize(("where", "mode"), [("home", 0o700), ("not home", 0o755), ("not home", 0)])
def test_rights_that_no_mode_shows(mounted_desk, where, mode):
    desk = mounted_desk
    write_files(folder := desk.base / "server" / f"rights{mode}", {"data": "content"})
    for path in (folder / "data", folder):
        path.chmod(mode)
    shell, shared = desk.shell(folder.name), desk.base / "share" / folder.name
    shell(f"each --requires '{where}' 'cat {{}}/data > {{}}/copy' ::: {shared}")
    assert (folder / "copy").read_text() == "content"


@long
@pytest.mark.parametrize("options", ["--cache --requires home", "--requires home", "--requires 'not home'"])
def test_a_script_that_another_machine_has_edited(mounted_desk, options):
    desk, name = mounted_desk, f"script{len(options)}.py"
    shell, script = desk.shell(name), desk.base / "server" / name
    line = f"each {options} python -S ::: {desk.base}/share/{name}"
    for version in (1, 2):
        script.write_text(f"print({version})")
        os.utime(script, (version, version))
        assert shell(line).stdout == f"{version}\n"
    script.unlink()
    shell(line, 1)
