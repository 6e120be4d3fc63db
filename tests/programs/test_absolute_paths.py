"""Without a view, a command that may use an absolute path as text runs once, on the caller's device."""

import tempfile
from pathlib import Path

import pytest

from tests.accounts import COPIES
from tests.netlab import require_netlab
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
ADVICE = "relative paths would spread the job"
UPLOAD = """
open my $log, ">>", "{log}" or die; print $log "$ARGV[0]\\n";
open my $file, "<", $ARGV[0] or die; print "sent ", <$file>;
"""


@pytest.fixture(scope="module")
def hosts():
    require_netlab()
    with separate_hosts(2, "--slots", "2", variables=COPIES) as made:
        yield made


@pytest.fixture
def shell(hosts):
    made = Shell(Path(tempfile.mkdtemp(dir=hosts[0])), hosts[1][0], variables=COPIES)
    made("mkdir in; for n in $(seq 12); do echo $n > in/$n; done")
    return made


@pytest.mark.parametrize(
    "command",
    ["perl upload.pl ::: $PWD/in/*", "sh upload.sh ::: $PWD/in/*", "'cat {} | perl upload.pl {}' ::: $PWD/in/*"],
)
def test_each_upload_is_made_once(shell, command):
    # Like a server, this log keeps what a discarded attempt has written.
    with tempfile.NamedTemporaryFile("r", dir="/dev/shm") as log:
        Path(log.name).chmod(0o666)
        (shell.folder / "upload.pl").write_text(UPLOAD.format(log=log.name))
        (shell.folder / "upload.sh").write_text('perl upload.pl "$1"')
        done = shell(f"each {command}")
        assert sorted(log.read().split()) == sorted(f"{shell.folder}/in/{n}" for n in range(1, 13))
    assert ADVICE in done.stderr


@pytest.mark.parametrize("command", ["sha256sum ::: $PWD/in/*", "perl -pe1 ::: in/*"])
def test_known_tools_and_relative_paths_leave_the_device(shell, command):
    done = shell(f"each -k --requires 'not home' {command}")
    program, _, inputs = command.partition(" ::: ")
    assert done.stdout == shell(f"{program} {inputs}").stdout and ADVICE not in done.stderr
