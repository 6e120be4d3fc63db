"""`meshwit make` and `meshwit-cc` give what make and the compiler give. The other host has no programs.

For third-party projects, set `MESHWIT_TEST_SOURCES` to a folder in which `apt-get source --download-only mawk cjson
libsigsegv` has run.
"""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from meshwit.client.builds.make_job import limit_jobs
from meshwit.client.builds.recipes import StepKind, classify_recipe
from tests.file_view.user_hosts import desk_of
from tests.gates import serve_gates
from tests.programs.compilations import check_warnings_and_headers, summary
from tests.programs.hosts import Shell

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("make"), reason="needs GNU make and views"),
]

AWAY = "meshwit make --requires 'not home'"
WHERE = "readlink /proc/self/ns/net\n"
MAKEFILES = {
    "stages": "c: a b\n\tsort -r $^ >$@\n\tsed -i 1d $@\na b:\n\tseq 3 >$@\n",
    "plain lines": "a:\n\techo -e 'a\\tb' c\\\\n \\\n\t 'd\\\n\t e'\n\techo 'a\\tb';\n\tseq 2\n\tA=1 printenv A\n",
    "expansions": "N := $(shell seq 2)\na:\n\tseq $(N) $(shell expr 5)\n\techo $(SHELL) $(MAKEFILE_LIST) | rev >$@\n",
    "bash": "SHELL := /usr/bin/env bash\n.SHELLFLAGS := -eu -o pipefail -c\na:\n\tseq {1..2} >$@\n\tfalse | sort\n",
    "one shell": ".ONESHELL:\nSHELL = bash\n.SHELLFLAGS += -e\na:\n\tmkdir d; cd d\n\t@n=3\n\tseq $$n >f\n",
    "posix": ".POSIX:\na:\n\tseq 1; false; seq 2\n",
    "languages": ".ONESHELL:\nall: a b c\na: SHELL = python3\na:\n\t@n = 2\n\topen('a', 'w').write(str(n))\n"
    "b: SHELL = awk\nb: .SHELLFLAGS =\nb:\n\t@BEGIN { print 1 }\nc:\n\t@seq 1 >c\n",
    "perl": "SHELL = perl\n.SHELLFLAGS = -e\na:\n\tprint 6 * 7\n",
    "recursive": "export A = $@ 'x'\nunexport USER\ntop:\n\tmkdir d\n\t$(MAKE) -C d -f ../Makefile B=2 sub\n"
    "sub:\n\tprintenv A B MAKELEVEL PWD\n\techo $$USER $$PWD | rev >../f\n",
    "included": "include rules\nrules:\n\techo 'a: ; seq 2' | sort >$@\n",
    "errors": ".DELETE_ON_ERROR:\na:\n\t-seq 1 >b; exit 4\n\tseq 2 >$@; seq 1 >&2; exit 3\n",
    "stdin": "a:\n\tread n; seq $$n >b\n\tsort >c\n",
    "daemon": "a:\n\tseq 1\n\t@sleep 500 >/dev/null 2>&1 & echo $$! >pid\n\tkill `cat pid`; rm pid\n",
}
PROJECTS = {
    "mawk": "./configure CFLAGS=-O0 && $M -j --requires 'not home' && make check",
    "libsigsegv": "./configure CFLAGS=-O0 && $M -j && $M -j check",
    "cjson": "cmake -B build && $M -j -C build && make -C build test",
}


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "1") as made:
        yield made


@pytest.fixture
def shell(desk, tmp_path):
    return desk.shell(tmp_path.name)


def compare(shell, makefile, command):
    """Returns the lines of meshwit."""
    (shell.folder / "Makefile").write_text(makefile)
    outcomes = []
    for make in ("make", command):
        done = shell(f"ls | grep -v Makefile | xargs rm -rf; seq 2 4 | {make} -j2; echo $?; make -q; echo $?")
        outcomes.append((done.stdout, re.sub(r"(?m)^meshwit: .*\n", "", done.stderr), shell.files()))
    assert outcomes[1] == outcomes[0]
    return done.stderr


@pytest.mark.long
@pytest.mark.parametrize("name", MAKEFILES)
def test_like_make(shell, name):
    assert "on d1" in compare(shell, MAKEFILES[name], AWAY)


@pytest.mark.long
@pytest.mark.parametrize("name", ["recursive", "stdin"])
def test_like_make_in_free_slots(shell, name):
    assert re.fullmatch(r"meshwit: .* on d0\n", compare(shell, MAKEFILES[name], "meshwit make"))


def test_without_a_view(tmp_path):
    compare(Shell(tmp_path / "work"), MAKEFILES["stages"], "meshwit make")


@pytest.mark.long
@pytest.mark.main_path
def test_sub_makes_share_the_jobserver_and_both_devices(desk, shell):
    (shell.folder / "where").write_text(f"date +%s.%N; sleep 1; date +%s.%N; {WHERE}")
    (shell.folder / "nested").write_text("make $1.1 $1.2 $1.3\n")
    rules = "all: a b\na:\n\t$(MAKE) a.1 a.2 a.3\nb:\n\t+sh nested b\n.DEFAULT:\n\t%s sh where >$@\n"
    before = len(desk.caller.get("jobs"))
    with serve_gates(desk.devices) as gates:
        (shell.folder / "Makefile").write_text(rules % gates.add(shell))
        assert "jobserver" not in shell("meshwit make -j2").stderr
    runs = [file.read_text().split() for file in shell.folder.glob("?.?")]
    assert len(runs) == 6 and len({host for *_, host in runs}) == 2
    assert max(sum(start <= at < end for start, end, _ in runs) for at, *_ in runs) <= 2
    assert len(desk.caller.get("jobs")) == before + 1


@pytest.mark.long
def test_a_recipe_that_fails_elsewhere_runs_here(shell):
    (shell.folder / "where").write_text(f'sleep 2; [ "$({WHERE})" = "$HERE" ]')
    (shell.folder / "Makefile").write_text("all: a b\na b:\n\t@echo once; echo x >>$@; sh where\n")
    done = shell(f"HERE=$({WHERE}) meshwit make -j; cat a b")
    assert done.stdout == "once\nonce\nx\nx\n" and "came back" in shell.explain()


@pytest.mark.long
def test_a_resting_device_holds_nothing_up(desk, shell):
    (shell.folder / "Makefile").write_text("all: a b c\na b c:\n\tsleep 0.2; touch $@\n")
    desk.caller.run_ok("drain", "d1")
    try:
        shell("meshwit make -j && make -q")
    finally:
        desk.caller.run_ok("drain", "d1", "--end")


@pytest.mark.long
def test_a_busy_device_holds_nothing_up(shell):
    (shell.folder / "Makefile").write_text("all: a b c\na b c:\n\tsleep 0.2; touch $@\n")
    busy = "coproc meshwit exec --requires 'not home' 'echo; sleep 1000'; read -u ${COPROC[0]}"
    shell(f"{busy}; trap 'kill $!; wait' EXIT; meshwit make -j && make -q")


@pytest.mark.long
@pytest.mark.parametrize("stop", ["kill $!", "kill -INT %1", "meshwit cancel stopped"])
def test_stopping_leaves_no_half_target(shell, stop):
    (shell.folder / "Makefile").write_text("a:\n\t@seq 3 >$@; echo up; sleep 1000\n")
    start = f"set -m; {AWAY} --title stopped <Makefile >$PWD.log & set +m"
    shell(f"{start}; until grep -qs up $PWD.log; do sleep 0.1; done; {stop}; ! wait $!")
    assert list(shell.files()) == ["Makefile"]


@pytest.mark.long
def test_cache(shell):
    (shell.folder / "Makefile").write_text("all: a.out b.out\n%.out: %\n\t@(sort $<; date +%N) >$@\n")
    first = shell("echo 1 >a; echo 2 >b; meshwit make -j --cache; cat *.out").stdout.split()
    second = shell("rm *.out; echo 3 >b; meshwit make -j3 --cache && make -q && cat *.out").stdout.split()
    assert second[:3] == [*first[:2], "3"]
    shell("rm b.out; echo 4 >b; meshwit make --cache")
    assert ">b.out) missed the cache: b has changed" in shell.explain()


@pytest.mark.long
@pytest.mark.parametrize("makefile", ["a:\n\tsort missing\n", "a: no-rule\n"])
def test_a_failed_build_is_a_failed_job(desk, shell, makefile):
    (shell.folder / "Makefile").write_text(makefile)
    shell("meshwit make", 2)
    job = max(desk.caller.get("jobs"), key=lambda job: job["started"])
    assert "failed" in shell(f"meshwit status {job['id']}", code=None).stdout


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("cmake"), reason="needs cmake")
def test_cmake(shell):
    generate = "add_custom_command(OUTPUT b.c COMMAND generate > b.c)\nadd_executable(generate a.c)\n"
    (shell.folder / "CMakeLists.txt").write_text(f"project(p C)\n{generate}add_executable(b b.c)\n")
    (shell.folder / "a.c").write_text('#include <stdio.h>\nint main() { puts("int main() { return 42; }"); }\n')
    assert "5 on d1" in shell(f"cmake -B build && {AWAY} -j -C build && build/b", 42).stderr
    assert "Building" not in shell("make -C build").stdout


@pytest.mark.long
@pytest.mark.parametrize("name", PROJECTS)
@pytest.mark.rare("the sources of other projects")
def test_third_party_project(shell, name):
    archive = next(Path(os.environ.get("MESHWIT_TEST_SOURCES", shell.folder)).glob(f"{name}_*.orig.tar.?z"), None)
    if archive is None:
        pytest.skip(f"needs the source of {name}")
    shutil.copy(archive, shell.folder)
    done = shell(f"tar xf {archive.name} --strip-components 1; M='meshwit make'; {PROJECTS[name]}")
    print(*re.findall(r"(?m)^meshwit: .*", done.stderr), done.stdout[-300:], sep="\n")
    assert "on d1" in done.stderr


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")
@pytest.mark.main_path
def test_cc_in_a_view(desk, shell):
    indented = "void g(void);\nvoid f(int a) {\n  if (a)\n    g();\n    g();\n}\n"
    check_warnings_and_headers(shell, {"indented.c": indented})
    assert "6 on d1" in summary(desk.caller, shell)


@pytest.mark.parametrize(
    ("line", "kind"),
    [
        ("mkdir -p o && cp a o/ || exit 1", StepKind.IMMEDIATE),
        ("for d in a b; do (cd $d && /usr/bin/make); done", StepKind.IMMEDIATE),
        ("cmake -E cmake_echo_color --green Building", StepKind.IMMEDIATE),
        ("cmake -E cmake_link_script link.txt", StepKind.PORTABLE),
        ("echo $(./solve) >a", StepKind.PORTABLE),
        ("cc -march=native -c a.c", StepKind.LOCAL),
    ],
)
def test_kinds_of_recipe(line, kind):
    assert classify_recipe(["/bin/sh", "-c", line], {})[0] is kind


def test_only_an_unlimited_j_gets_a_number():
    assert limit_jobs(["-kj", "a", "-j", "2", "-j3", "-Cobj"], 8) == ["-kj", "8", "a", "-j", "2", "-j3", "-Cobj"]
