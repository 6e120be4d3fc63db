"""Each guarantee of the sandbox, in both Linux tiers.

A probe touches only files, sockets and processes that the test has made. Each also runs without a sandbox, where it
must succeed, so a typing error cannot pass for confinement.
"""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path

import msgspec
import psutil
import pytest

from meshwit.codec import Codec, CodecError
from meshwit.files.blob_store import BlobStore
from meshwit.peer.exec.dedicated.sandbox import Sandbox, find_sandbox, start_sandboxed
from meshwit.system.sandbox.policy import Exceeded, SandboxLimits, SandboxPolicy
from meshwit.system.sandbox.tiers import apparmor_remedy, seatbelt_prefix
from tests.sandboxes import sandbox_of

pytestmark = pytest.mark.processes

MIB = 1 << 20
PROBES = {
    "files": {
        "read": "open(secret).read()",
        "list": "assert 'key' in os.listdir(home)",
        "write": "open(secret, 'r+')",
        "truncate": "os.truncate(secret, 6)",
        "remove": "os.remove(home + '/spare')",
        "symlink": "os.symlink(secret, 'link'); open('link').read()",
        "hard link": "os.link(secret, 'hard')",
        "chmod": "os.chmod(secret, 0o640)",
        "chmod by link": "os.symlink(secret, 'other'); os.chmod('other', 0o640)",
        "times": "os.utime(secret, (1, 1))",
        "variable": "os.environ['PROBE_SECRET']",
    },
    "read-only": {
        f"{name} {file}": probe.replace("FILE", file)
        for file in ("installed", "given")
        for name, probe in {
            "write": "open(FILE, 'r+')",
            "create": "open(FILE + '.new', 'w')",
            "truncate": "os.open(FILE, os.O_RDONLY | os.O_TRUNC)",
            "fchmod": "os.fchmod(os.open(FILE, os.O_RDONLY), 0o640)",
            "link": "os.link(FILE, 'link-FILE')",
            "rename": "os.rename(FILE, FILE + '.moved')",
        }.items()
    },
    "network": {
        "tcp": "socket.create_connection(('127.0.0.1', tcp))",
        "udp": "socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', ('127.0.0.1', udp))",
        "unix": "socket.socket(socket.AF_UNIX).connect(unix)",
        "abstract": "socket.socket(socket.AF_UNIX).connect(abstract)",
        "pair": "socket.socketpair(type=socket.SOCK_DGRAM)[0].sendto(b'x', datagrams)",
    },
    "processes": {
        "signal": "os.kill(other, signal.SIGCONT)",
        "group": "os.killpg(other, signal.SIGCONT)",
        "owner": "fcntl.fcntl(os.pipe()[0], fcntl.F_SETOWN, other)",
        "command": "open(f'/proc/{other}/cmdline').read()",
        "environment": "open(f'/proc/{other}/environ', 'rb').read()",
        "priority": "os.setpriority(os.PRIO_PROCESS, other, 19)",
        "limits": "resource.prlimit(other, resource.RLIMIT_CORE, (0, 0))",
        "affinity": "os.sched_setaffinity(other, os.sched_getaffinity(0))",
    },
}
ALLOWED = {
    "inputs": "assert open(given).read() == open(installed).read() == 'public'",
    "scratch": "os.mkdir('a'); open('b', 'w').write('#!/bin/sh'); os.rename('b', 'a/b'); tempfile.mkstemp()",
    "mode": "os.chmod('a/b', 0o750); assert os.stat('a/b').st_mode & 0o777 == 0o750; subprocess.check_call('a/b')",
    "times": "os.utime('a/b', (5, 7)); shutil.copy2('a/b', 'c'); assert os.stat('c').st_mtime == 7",
    "shell": "assert subprocess.check_output('cp -p c d && touch d && echo a | tr a b', shell=True) == b'b\\n'",
    "child": "p = subprocess.Popen(['sleep', '60']); p.kill(); assert p.wait() == -9",
    "group": "p = subprocess.Popen(['sleep', '60'], start_new_session=True); os.killpg(p.pid, 9); p.wait()",
    "no capabilities": "assert 'CapEff:\\t0000000000000000' in open('/proc/self/status').read()",
}
PROBER = """
import fcntl, json, os, resource, shutil, signal, socket, subprocess, sys, tempfile
targets, groups = json.loads(sys.argv[1])
def attempt(probe):
    try:
        exec(probe, globals() | targets)
    except Exception as error:
        return repr(error)
print(json.dumps({group: {name: attempt(each) for name, each in probes.items()} for group, probes in groups.items()}))
"""


@pytest.fixture(scope="module", params=["bubblewrap", "landlock", pytest.param("landlock 3", marks=pytest.mark.long)])
def make_policy(request, tmp_path_factory):
    tier, _, abi = request.param.partition(" ")
    sandbox = sandbox_of(tier)

    def make(*readable: str, **limits: int) -> SandboxPolicy:
        chosen = Sandbox(tier, "", (*sandbox.readable, *readable), SandboxLimits(**limits))
        policy = chosen.policy_for(tmp_path_factory.mktemp("sandbox"))
        return msgspec.structs.replace(policy, landlock_abi_max=int(abi)) if abi else policy

    return make


@contextlib.contextmanager
def running(policy: SandboxPolicy, code: str, *arguments: str) -> Iterator[tuple]:
    """The warden of a Python program, and its output. The end of the block closes the lifeline."""
    with tempfile.TemporaryFile() as errors:
        started = start_sandboxed(policy, [sys.executable, "-c", code, *arguments], errors)
        with started.popen, open(started.lifeline, "wb"), open(started.to_worker, "wb"):
            with open(started.from_worker, "rb") as output:
                yield started.popen, output
            errors.seek(0)
            print(errors.read().decode())


@pytest.fixture(scope="module")
def errors(make_policy) -> dict[str, dict[str, str | None]]:
    """The error of each probe inside the sandbox."""
    with contextlib.ExitStack() as stack:
        home, system = (Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2))
        stack.enter_context(pytest.MonkeyPatch.context()).setenv("PROBE_SECRET", "secret")
        policy = make_policy(str(system))
        files = {"secret": home / "key", "installed": system / "tool", "given": policy.inputs / "data"}
        for file in (*files.values(), home / "spare", home / "data"):
            file.write_text("public")
        other = stack.enter_context(subprocess.Popen(["sleep", "600"], start_new_session=True))
        stack.callback(other.kill)
        targets = {name: str(file) for name, file in files.items()} | {"home": str(home), "other": other.pid}
        for name, family, kind, address in [
            ("tcp", socket.AF_INET, socket.SOCK_STREAM, ("127.0.0.1", 0)),
            ("udp", socket.AF_INET, socket.SOCK_DGRAM, ("127.0.0.1", 0)),
            ("unix", socket.AF_UNIX, socket.SOCK_STREAM, str(system / "stream")),
            ("datagrams", socket.AF_UNIX, socket.SOCK_DGRAM, str(system / "datagrams")),
            ("abstract", socket.AF_UNIX, socket.SOCK_STREAM, f"\0{uuid.uuid4()}"),
        ]:
            server = stack.enter_context(socket.socket(family, kind))
            server.bind(address)
            if kind == socket.SOCK_STREAM:
                server.listen()
            targets[name] = server.getsockname()[1] if family == socket.AF_INET else address
        with running(policy, PROBER, json.dumps([targets, PROBES | {"allowed": ALLOWED}])) as (_, output):
            inside = output.read()
        free = json.dumps([targets | {"given": str(home / "data")}, PROBES])
        outside = json.loads(subprocess.check_output([sys.executable, "-c", PROBER, free], cwd=home))
        assert outside == {group: dict.fromkeys(probes) for group, probes in PROBES.items()}
        return json.loads(inside)


def succeeded(errors: dict[str, str | None]) -> list[str]:
    return [name for name, error in errors.items() if error is None]


def test_ordinary_work_is_possible(errors):
    assert errors["allowed"] == dict.fromkeys(ALLOWED)


def test_attack_sandbox_reads_owner_files_or_variables(errors):
    assert succeeded(errors["files"]) == []


def test_attack_sandbox_changes_neither_system_nor_inputs(errors):
    assert succeeded(errors["read-only"]) == []


def test_attack_sandbox_reaches_no_socket(errors):
    assert succeeded(errors["network"]) == []


def test_attack_sandbox_reaches_no_other_process(errors):
    assert succeeded(errors["processes"]) == []


EXCESSES = {
    "memory": (Exceeded.MEMORY, "os.fork(); os.fork(); data = b'x' * (50 << 20)"),
    "processes": (Exceeded.PROCESSES, "for _ in range(20): os.system('setsid sleep 60 &')"),
    "threads": (Exceeded.PROCESSES, "for _ in range(20): threading.Timer(60, int).start()"),
    "files": (Exceeded.DISK, "for name in 'abc': open(name, 'wb').write(os.urandom(2 << 20))"),
    "empty files": (Exceeded.DISK, "for name in range(1100): open(str(name), 'w')"),
    "deleted files": (
        Exceeded.DISK,
        "held = [tempfile.TemporaryFile() for _ in 'abc']; [each.write(os.urandom(2 << 20)) for each in held]",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("name", EXCESSES)
def test_attack_sandbox_ends_at_its_limits(make_policy, name):
    limit, probe = EXCESSES[name]
    policy = make_policy(memory_bytes=150 * MIB, disk_bytes=4 * MIB, processes=16)
    with running(policy, f"import os, tempfile, threading, time\n{probe}\ntime.sleep(60)") as (warden, _):
        assert warden.wait() == limit


@pytest.mark.parametrize("ending", ["lifeline", pytest.param("exit", marks=pytest.mark.long)])
def test_attack_nothing_survives_a_sandbox(make_policy, ending):
    policy = make_policy()
    code = """
import os, signal, sys, time
os.makedirs("locked/inner"); os.chmod("locked", 0o500)
if not os.fork():
    os.setsid()
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    if not os.fork():
        print("detached", flush=True)
        time.sleep(120)
    os._exit(0)
while not os.path.exists("../inputs/exit"):
    time.sleep(0.02)
"""
    with running(policy, code) as (warden, output):
        assert output.readline() == b"detached\n"
        inside = psutil.Process(warden.pid).children(recursive=True)
        assert len(inside) >= 2
        if ending == "exit":
            (policy.inputs / "exit").touch()
            assert warden.wait(60) == 0
    assert [each for each in inside if each.is_running()] == []
    assert not os.path.exists(policy.folder)


@pytest.mark.long
@pytest.mark.parametrize(
    ("program", "script"),
    [
        ("gcc", "echo 'int main() { return 0; }' > a.c && gcc a.c -o a && ./a"),
        ("ffmpeg", "ffmpeg -v error -nostdin -f lavfi -i testsrc=d=0.2 a.mp4 && test -s a.mp4"),
    ],
)
def test_real_programs_run(make_policy, program, script):
    if not shutil.which(program, path=os.defpath):
        pytest.skip(f"{program} is not installed")
    with running(make_policy(), "import os, sys; os.execlp('sh', 'sh', '-c', sys.argv[1])", script) as (warden, _):
        code = warden.wait()
    assert code == 0


def test_attack_no_sandbox_starts_that_could_read_the_keys(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_SANDBOX_PATHS", str(tmp_path))
    found = find_sandbox(tmp_path / "keys")
    assert (found.tier, found.capabilities()) == ("", {})
    assert "private folder" in found.problem


@pytest.mark.long
def test_landlock_takes_over_where_user_namespaces_are_closed(tmp_path, monkeypatch):
    sandbox_of("landlock")
    (tmp_path / "bwrap").write_text("#!/bin/sh\necho 'bwrap: no user namespaces' >&2; exit 1")
    (tmp_path / "bwrap").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("MESHWIT_SANDBOX_PATHS", str(tmp_path / "bwrap"))  # so that no cached answer applies
    found = find_sandbox(tmp_path / "keys")
    assert (found.tier, found.problem) == ("landlock", "bubblewrap: bwrap: no user namespaces")


def test_paths_stay_out_of_the_macos_profile():
    words = seatbelt_prefix(
        SandboxPolicy("sandbox-exec", '/a")(allow default)', ('/b")(allow default)',), SandboxLimits())
    )
    profile = words[words.index("-p") + 1]
    assert "allow default" not in profile and profile.count("(") == profile.count(")")


def test_attack_a_blob_handle_names_no_path(tmp_path):
    (tmp_path / "key").write_text("secret")
    store = BlobStore(tmp_path / "blobs")
    codec, handle = Codec([store.wire_type()]), store.bind("..key", 6, "text/plain")
    assert handle.read() == b"secret"
    with pytest.raises(CodecError, match="hash"):
        codec.decode(*codec.encode(handle))


@pytest.mark.long
@pytest.mark.parametrize(
    "options", ["--sandbox", "--sandbox-limits memory=0", "--sandbox-limits gpu=1", "--resource a=x"]
)
def test_up_refuses_a_missing_sandbox_and_invalid_amounts(tmp_path, options):
    done = subprocess.run(
        [sys.executable, "-m", "meshwit", "up", "--home", str(tmp_path), *options.split()],
        check=False,
        timeout=60,
        env=os.environ | {"MESHWIT_SANDBOX": "none", "MESHWIT_MULTICAST": "off"},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 2 and f"{options.split()[0]}: " in done.stderr
    assert list(tmp_path.iterdir()) == []


def test_pages_that_forked_children_share_count_once(make_policy):
    code = """
import os, time
data = b"a" * 60_000_000
for _ in range(6):
    if not os.fork():
        time.sleep(0.5)
        os._exit(0)
for _ in range(6):
    os.wait()
"""
    with running(make_policy(memory_bytes=200 * MIB), code) as (warden, _):
        assert warden.wait() == 0


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        ["Rscript", "-e", "cat(median(c(1, 42, 99)), head(letters, 1))"],
        ["java", "A.java"],
        ["perl", "-MPOSIX", "-e", "print floor(42.5), ' a'"],
    ],
    ids=lambda command: command[0],
)
def test_the_runtimes_of_the_system_start(make_policy, command):
    if not shutil.which("javac" if command[0] == "java" else command[0], path="/usr/bin"):
        pytest.skip(f"needs {command[0]}")
    policy = make_policy()
    digest = 'java.security.MessageDigest.getInstance("SHA-256").getDigestLength()'
    body = f'System.out.print({digest} + 10 + " a");'
    source = "class A { public static void main(String[] a) throws Exception { " + body + " } }"
    (policy.scratch / "A.java").write_text(source)
    with running(policy, "import subprocess, sys; subprocess.run(sys.argv[1:])", *command) as (_, output):
        assert output.read() == b"42 a"


def test_the_start_method_of_newer_pythons_works(make_policy):
    code = """
import getpass, multiprocessing, os
context = multiprocessing.get_context("forkserver")
(process := context.Process(target=print, args=[getpass.getuser()])).start()
process.join()
if os.environ["MESHWIT_IN_SANDBOX"] == "bubblewrap":
    with context.Pool(1) as pool:
        assert pool.map(abs, [-1, -2]) == [1, 2]
"""
    with running(make_policy(), code) as (warden, output):
        assert (output.read(), warden.wait()) == (b"sandbox\n", 0)


def test_apparmor_hint_only_where_restricted(tmp_path):
    setting = tmp_path / "setting"
    assert not apparmor_remedy(setting)
    setting.write_text("0\n")
    assert not apparmor_remedy(setting)
    setting.write_text("1\n")
    assert "flags=(unconfined) { userns, }" in apparmor_remedy(setting)
