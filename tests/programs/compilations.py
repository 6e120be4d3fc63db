"""Checks of `meshwit-cc` that hold with and without a file view."""

from tests.mesh.devices import wait_for

ELSEWHERE = "export MESHWIT_CC_REQUIRES='not home'; "
SOURCES = {
    "unused.c": "void f(void) { int unused; }\n",
    "macro.h": "#define HALF(x) ((x) / 0)\n",
    "macro.c": '#include "macro.h"\nint f(int a) { return HALF(a); }\n',
    "bounds.c": "int a[2];\nint f(void) { return a[5]; }\n",
    "precompiled.c": '#include "p.h"\nint p = P;\n',
    "forced.in": "int p = P;\n",
}


def summary(device, shell):
    def ended():
        return [job for job in device.get("jobs") if shell.folder.name in job["name"] and job["state"] != "running"]

    return device.run_ok("logs", wait_for(ended, "the build ends", device)[0]["id"])


def check_warnings_and_headers(shell, further=None):
    """The precompiled header differs from its source, which shows whether it is used."""
    for name, text in (SOURCES | (further or {})).items():
        (shell.folder / name).write_text(text)
    shell("echo '#define P 1' >p.h; gcc -O2 p.h; echo '#define P 2' >p.h")
    build = "set -e; for f in *.c; do $CC -O2 -Wall -MMD -c $f; done; $CC -O2 -include p.h -c -x c forced.in"
    local, files = shell(f"CC=gcc; {build}"), shell.files()
    done = shell(f"{ELSEWHERE}rm *.o *.d; CC='meshwit-cc gcc'; {build}")
    assert done.stderr == local.stderr and "^" in done.stderr
    assert shell.files() == files
