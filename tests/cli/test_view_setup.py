"""What `meshwit up` says and offers on a device that lacks the file view."""

import contextlib
import os
import shlex
import signal
import subprocess
import sys

import pytest

from tests.accounts import Account
from tests.netlab import require_netlab

if sys.platform != "linux":
    pytest.skip("only Linux has file views", allow_module_level=True)

from meshwit.system.mounting.launcher_client import APPARMOR, NO_FUSE, NO_NAMESPACES
from meshwit.system.mounting.remedies import find_remedy

AS_UBUNTU = """
set -e
ip link set lo up
[ ! -e /.dockerenv ] || mount --bind /dev/null /.dockerenv
[ ! -e /run/.containerenv ] || mount --bind /dev/null /run/.containerenv
mount -t tmpfs none /proc/sys/kernel
echo 1 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
exec unshare --user "$@"
"""
"""Only within namespaces of its own. A user without a mapping is refused further ones, as by AppArmor."""
RELEASE = "proc/sys/kernel/osrelease"


@pytest.mark.parametrize(
    ("obstacle", "files", "step"),
    [
        (APPARMOR, {}, "sudo sh -c 'install -D /usr/bin/env"),
        (APPARMOR, {".dockerenv": ""}, "docker run --device /dev/fuse"),
        (NO_NAMESPACES, {".dockerenv": "", RELEASE: "5.15.167.4-microsoft-standard-WSL2"}, "seccomp=unconfined"),
        (NO_FUSE, {"run/.containerenv": ""}, "podman run --device /dev/fuse"),
        (NO_FUSE, {RELEASE: "4.4.0-19041-Microsoft\n"}, "wsl --set-version"),
        (NO_FUSE, {RELEASE: "5.15.167.4-microsoft-standard-WSL2"}, "modprobe fuse"),
        (NO_FUSE, {"dev/fuse": ""}, "chmod 666 /dev/fuse"),
        (NO_NAMESPACES, {"proc/sys/user/max_user_namespaces": "0\n"}, "sysctl user.max_user_namespaces="),
    ],
)
def test_each_place_gets_its_own_step(tmp_path, obstacle, files, step):
    for path, text in files.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    remedy = find_remedy(obstacle, tmp_path)
    assert step in remedy.describe()
    assert bool(remedy.steps) == (not files)


@pytest.fixture
def up(tmp_path):
    """Start a peer as on Ubuntu, and stop it. Returns its output, and the arguments that `sudo` has got."""
    require_netlab()
    calls = tmp_path / "sudo-calls"
    (tmp_path / "sudo").write_text(f"#!/bin/sh\nprintf '%s\\n' \"$@\" >> {calls}\n")
    (tmp_path / "sudo").chmod(0o755)
    calls.touch()
    variables = Account().environment(tmp_path) | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    command = ["unshare", "--mount", "--net", "sh", "-c", AS_UBUNTU, "sh", sys.executable, "-m", "meshwit", "up"]

    def run(answer, *, on_terminal=True):
        ours, theirs = os.openpty()
        os.write(ours, b"y\n")  # pasted ahead
        streams = {"stdin": theirs if on_terminal else subprocess.DEVNULL, "stdout": theirs, "stderr": theirs}
        shown = ""
        with subprocess.Popen([*command, "--plain"], env=variables, **streams) as peer:
            os.close(theirs)
            try:
                while "listening on port" not in shown:
                    with contextlib.suppress(OSError):
                        shown += os.read(ours, 4096).decode()
                    assert peer.poll() is None, shown
                    if shown.endswith("[y/N] "):
                        assert not calls.read_text()
                        os.write(ours, f"{answer}\n".encode())
            finally:
                peer.send_signal(signal.SIGTERM)
        os.close(ours)
        return shown, calls.read_text().splitlines()

    return run


@pytest.mark.long
@pytest.mark.main_path
def test_sudo_runs_only_what_was_shown_and_accepted(up):
    hint, calls = up("y", on_terminal=False)
    assert APPARMOR in hint and "[y/N]" not in hint and not calls
    shown, calls = up("y")
    assert calls[:2] == ["sh", "-c"] and shlex.join(["sudo", *calls]) in hint
    assert all(step in shown.partition("[y/N]")[0] for step in calls[2].split(" && "))
    assert "there is still no view" in shown


@pytest.mark.long
def test_a_declined_offer_is_not_repeated(up):
    shown, calls = up("")
    assert "[y/N]" in shown and not calls
    shown, calls = up("y")
    assert "[y/N]" not in shown and "sudo sh -c" in shown and not calls
