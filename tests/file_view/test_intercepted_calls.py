"""Debuggers work on a device that traces for illegal instructions, and a device says if it cannot intercept calls."""

import sys

import pytest

from meshwit.bench.fingerprint import cpu_model
from tests.file_view.system_stand_ins import write_files
from tests.file_view.user_hosts import desk_of
from tests.portability import require_programs

pytestmark = pytest.mark.processes

long = pytest.mark.long
AWAY = "meshwit exec --requires 'not home'"
TAKE_LISTENER = """
import ctypes, os, struct, sys
allow_all = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0x7FFF0000))
seccomp = {"x86_64": 317, "aarch64": 277}[os.uname().machine]
os.set_inheritable(ctypes.CDLL(None).syscall(seccomp, 1, 8, struct.pack("HP", 1, ctypes.addressof(allow_all))), True)
os.execvp(sys.argv[1], sys.argv[1:])
"""
"""A stand-in for WSL with mirrored networking, whose processes inherit a seccomp filter that has a listener."""


def give_older_processor(desk):
    (older := desk.base / "cpuinfo").write_text(f"processor: 0\nmodel name: {cpu_model()}\nflags: fpu\n")
    desk.configure(desk.devices[1], replaced={"/proc/cpuinfo": str(older)})


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, prepare=give_older_processor) as made:
        yield made


def compile_sanitized(shell, body):
    require_programs("gcc")
    write_files(shell.folder, {"main.c": f"#include <stdlib.h>\n#include <signal.h>\nint main(void) {{ {body}; }}"})
    shell("gcc -w -fsanitize=address main.c")


@pytest.mark.parametrize(("body", "code"), [("", 0), ("for (int n = 0; n < 9; n++) { void *lost = malloc(7); }", 1)])
def test_the_leak_check_gives_its_own_verdict(both, body, code):
    compile_sanitized(both, body)
    for line in ("./a.out", f"{AWAY} ./a.out"):
        assert ("detected memory leaks" in both(line, code).stderr) == bool(code)


def test_a_sanitized_program_is_still_watched(away):
    compile_sanitized(away, "raise(SIGILL)")
    assert "used an instruction" in away("each --no-repeat './{} | cat' ::: a.out", 1).stderr


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("strace -f -e exit_group sh -c '/bin/false; true'", "exit_group(1)"),
        pytest.param("gdb -nx -batch -ex run /bin/false", "exited with code 01", marks=long),
    ],
)
def test_debuggers_work(both, line, expected):
    require_programs(line.split()[0])
    assert expected in both(f"{AWAY} -- {line} 2>&1").stdout


@long
def test_a_device_without_interception_says_so():
    def prepare(desk):
        give_older_processor(desk)
        desk.devices[1].prefix = [sys.executable, "-ISc", TAKE_LISTENER, *desk.devices[1].prefix]

    with desk_of(2, prepare=prepare) as desk:
        shell = desk.shell("work")
        call = "python -c \"import meshwit; meshwit.Executor(requires='not home').submit(abs, 1).result()\""
        for line in ("each --requires 'not home' echo ::: a b", f"{AWAY} true", call):
            assert shell(line).stderr.count("its own localhost") == 1, line
        for device, name in zip(desk.devices, ("d1", "this device"), strict=True):
            assert f"localhost on {name} is not" in " ".join(device.run("doctor").stdout.split())
        compile_sanitized(shell, "")
        assert "needed ptrace" in shell("each --no-repeat --requires 'not home' ./{} ::: a.out", 1).stderr
