"""A caller that sees other files than its peer gets the result of its own shell, or a refusal with the reason."""

import shlex
import tempfile
from pathlib import Path

import pytest

from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.long
REASON = "the peer sees other files at"
CALLS = """
import meshwit, pathlib, sys
with meshwit.Executor() as pool:
    print(pool.submit(pathlib.Path.read_text, pathlib.Path(sys.argv[1])).result(), end="")
"""


@pytest.fixture(scope="module")
def hosts():
    with separate_hosts() as made:
        yield made


@pytest.fixture
def shell(hosts):
    shell = Shell(Path(tempfile.mkdtemp(dir=hosts[0])), hosts[1][0])
    (shell.folder / "calls.py").write_text(CALLS)
    (shell.folder / "copy.wit").write_text(
        'Job:Main(String:path) { Grid.ForEach(name in [path, path]) => Program.Run("cat {} > copy", name); }'
    )
    shell("mkdir 'my data' b work; echo host > 'my data/in'; echo inside > b/in")
    return shell


def in_namespace(line):
    return f"export TOP=$PWD; unshare -cm --keep-caps bash -ec {shlex.quote(line)}"


@pytest.mark.parametrize("place", ["cd 'my data'; file=in", 'cd work; file="$TOP/my data/in"'], ids=["in", "beside"])
@pytest.mark.parametrize(
    "line",
    [
        "meshwit each 'cat {} > copy' ::: \"$file\"; cat copy",
        'meshwit exec cat "$file"',
        'meshwit run $TOP/copy.wit --path "$file" >&2; cat copy',
        'python $TOP/calls.py "$file"',
    ],
    ids=["each", "exec", "script", "python"],
)
def test_tasks_read_the_files_of_the_callers_mounts(shell, place, line):
    assert shell(in_namespace(f"mount --bind b 'my data'; {place}; {line}")).stdout == "inside\n"


def test_a_single_file_counts_and_the_message_names_it(shell):
    done = shell(in_namespace("mount --bind b/in 'my data/in'; meshwit each cat ::: 'my data/in'"))
    assert done.stdout == "inside\n" and f"{REASON} {shell.folder}/my data/in" in done.stderr


def test_a_chroot_has_its_own_files(shell):
    inner = f"cd '{shell.folder}/my data'; meshwit each cat ::: in; meshwit exec cat in"
    mounts = 'mount --rbind / work; mount --bind b "work$TOP/my data"'
    assert (
        shell(in_namespace(f"{mounts}; /usr/sbin/chroot work bash -ec {shlex.quote(inner)}")).stdout == "inside\n" * 2
    )


@pytest.mark.parametrize(
    "line",
    [
        "meshwit each --detach cat ::: in",
        "meshwit each --requires 'not home' cat ::: in",
        "meshwit run --detach $TOP/copy.wit --path in",
        "python -c \"import meshwit; meshwit.map(abs, [1], name='m')\"",
    ],
    ids=["detached", "elsewhere", "script", "map"],
)
def test_a_job_that_needs_the_peer_is_refused(shell, line):
    done = shell(in_namespace(f"mount --bind b 'my data'; cd 'my data'; {line}"), code=None)
    assert done.returncode and REASON in done.stderr and not done.stdout


@pytest.mark.parametrize(
    ("mounts", "options"),
    [
        ("true", ""),
        ("mount --bind 'my data' 'my data'", ""),
        ("mount -t tmpfs none /dev/shm", ""),
        ("mount -t tmpfs none /var/tmp", "--local /var/tmp"),
    ],
    ids=["none", "onto itself", "shared memory", "local"],
)
def test_a_namespace_with_the_same_files_uses_the_mesh(shell, mounts, options):
    done = shell(in_namespace(f"{mounts}; cd 'my data'; meshwit each {options} --requires 'not home' cat ::: in"))
    assert done.stdout == "host\n" and " on d1" in done.stderr
