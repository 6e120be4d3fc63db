"""Builds against distcc, and `meshwit exec` against ssh: `python -m benchmarks.builds [NAME]`, on Linux as root.

The project is generated. On each of three hosts, a wrapper stretches gcc's compilations to that host's speed. Needs
distcc, gcc, make and sshd. A round of `make` or `cc` takes over a minute, and so does their warm-up.
"""

import argparse
import contextlib
import os
import shutil
import sys
from functools import partial

from benchmarks.programs import SLEEP, emulated_hosts, serve_ssh
from benchmarks.ratio import Verdict, at_least, at_most, main, measure, report

SPEEDS = (850, 340, 200)
FILES, COMPILE_S, SINGLE_CALLS, COMMANDS = 100, 0.6, 40, 10
SOURCE = (
    "#include <stdio.h>\n#include <stdlib.h>\n#include <string.h>\nint f%d(char *s) { return puts(s) + atoi(s); }\n"
)


@contextlib.contextmanager
def _project(*, has_views: bool):
    """Yields the hosts, a shell, the slow compiler, and the start of a line that chooses distcc's hosts."""
    with emulated_hosts(SPEEDS, COMPILE_S, has_views=has_views) as (made, shell):
        shell.folder.parent.chmod(0o755)
        slow = shell.folder.parent / "slow-gcc"
        slow.write_text(f'#!/bin/sh\ncase " $* " in *" -c "*) {SLEEP} ;; esac\n{shutil.which("gcc")} "$@" && wait\n')
        slow.chmod(0o755)
        for number in range(FILES):
            (shell.folder / f"{number}.c").write_text(SOURCE % number)
        (shell.folder / "Makefile").write_text("all: $(patsubst %.c,%.o,$(wildcard *.c))\n")
        (allowed := slow.with_name("compilers")).write_text(f"{slow}\n{shutil.which('gcc')}\n")
        for device in made[1:]:
            server = f"distccd --daemon --no-detach --user nobody --nice 0 -j 1 --allow {made[0].host.address}"
            device.host.popen(server.split(), env=device.variables | {"DISTCC_CMDLIST": os.fspath(allowed)})
        distcc = f"export DISTCC_FALLBACK=0 DISTCC_NO_REWRITE_CROSS=1 DISTCC_DIR={made[0].folder} DISTCC_HOSTS="
        yield made, shell, slow, distcc


def _whole_build(options: argparse.Namespace, name: str, line: str, *, has_views: bool) -> list[Verdict]:
    with _project(has_views=has_views) as (made, shell, slow, distcc):
        hosts = " ".join(["localhost/1", *(f"{device.host.address}/1" for device in made[1:])])
        lines = {name: line.format(slow)}
        lines |= {f"distcc -j{jobs}": f"{distcc}'{hosts}'; make -B -j{jobs} CC='distcc {slow}'" for jobs in (3, 20)}
        contestants = {label: partial(shell, text) for label, text in lines.items()}
        rows = measure(contestants, rounds=options.rounds, work=FILES, unit="files/s")
    report(f"{FILES} files on hosts of speeds {SPEEDS}", rows)
    return at_least(f"{name} against distcc", 1, rows, name, list(lines)[1:])


def make(options: argparse.Namespace) -> list[Verdict]:
    return _whole_build(options, "meshwit make", "meshwit make -B -j CC={}", has_views=True)


def cc(options: argparse.Namespace) -> list[Verdict]:
    """With preprocessed source. In views, `meshwit-cc` works as `meshwit make` does."""
    return _whole_build(options, "meshwit-cc", "make -B -j20 CC='meshwit-cc {}'", has_views=False)


def one_file(options: argparse.Namespace) -> list[Verdict]:
    with _project(has_views=False) as (made, shell, _, distcc):
        loop = f"set -e; {distcc}{made[1].host.address} MESHWIT_CC_REQUIRES='not home'; for n in $(seq {SINGLE_CALLS})"
        calls = {
            compiler: partial(shell, f"{loop}; do {compiler} -c $n.c; done")
            for compiler in ("gcc", "distcc gcc", "meshwit-cc gcc")
        }
        rows = measure(calls, rounds=options.rounds, work=SINGLE_CALLS, unit="files/s")
    report("one compilation at a time, on another host", rows)
    took = {row["name"]: row["median_s"] for row in rows}
    added = (took["meshwit-cc gcc"] - took["gcc"]) / (took["distcc gcc"] - took["gcc"])
    return [at_most("added time per file, over distcc's", 3, added, "x")]


def one_command(options: argparse.Namespace) -> list[Verdict]:
    """By default, ssh makes a connection for each command."""
    with emulated_hosts(SPEEDS[:2], 0, has_views=True) as (made, shell):
        ssh, host = serve_ssh(made, shell.folder.parent), made[1].host.address
        prefixes = {
            "meshwit exec": "meshwit exec --requires 'not home'",
            "ssh": f"{ssh} -o ControlPath=none {host}",
            "ssh, shared connection": f"{ssh} {host}",
        }
        calls = {
            name: partial(shell, f"set -e; for n in $(seq {COMMANDS}); do {prefix} true; done")
            for name, prefix in prefixes.items()
        }
        rows = measure(calls, rounds=options.rounds, work=COMMANDS, unit="commands/s")
    report("true on another host", rows)
    return at_least("meshwit exec against ssh", 1, rows, "meshwit exec", ["ssh"])


if __name__ == "__main__":
    known = {benchmark.__name__: benchmark for benchmark in (make, cc, one_file, one_command)}
    main([known[sys.argv.pop(1)]] if sys.argv[1:] and sys.argv[1] in known else list(known.values()), __doc__)
