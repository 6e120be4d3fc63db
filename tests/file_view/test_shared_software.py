"""The slots of a device share one mount of the caller's software, and runs end as they would in a shell."""

import re
import sys

import psutil
import pytest

from tests.file_view.environments import ACTIVATE, PACKAGES, DebugLog, make_environment
from tests.file_view.test_view_failures import list_processes
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for

pytestmark = pytest.mark.long
SLOTS = 4
FILES = {"tool/__init__.py": "VERSION = 1\n", "tool/table.txt": "0123456789"}
TABLE = f"{PACKAGES}/tool/table.txt"
SHOW = f"ls env/bin {PACKAGES}; cat {TABLE}; stat -c %a {TABLE}; ls -d env*"
WRITES = {
    "install": f"mkdir {PACKAGES}/new; echo 'A = 1' > {PACKAGES}/new/__init__.py; python -Bc 'import new'",
    "ignored failure": f"echo 1 > {PACKAGES}/more.py 2> /dev/null; true",
    "append": f"echo more >> {TABLE}; true",
    "overwrite in place": f"echo -n x | dd of={TABLE} conv=notrunc status=none; true",
    "mapping": f"python -c \"import mmap; f = open('{TABLE}', 'r+b'); mmap.mmap(f.fileno(), 0)[:1] = b'x'\"; true",
    "one disk": "find . -xdev -name table.txt; du -ax | grep -c table.txt",
    "archive of one disk": "tar --one-file-system -cf - . | tar -tf - | grep table.txt",
    "truncate": f": > {TABLE}; true",
    "chmod": f"chmod 600 {TABLE}; true",
    "remove": f"rm -rf {PACKAGES}/tool/__init__.py {PACKAGES}/tests.pth; true",
    "rename into": f"echo 1 > t; python -c \"import os; os.replace('t', '{TABLE}')\" 2> /dev/null; true",
    "link out": f"ln {TABLE} env.table 2> /dev/null; true",
    "through a link": f"ln -s {PACKAGES} p; echo 1 > t; python -c \"import os; os.rename('t', 'p/t.py')\"; rm p",
    "rename the whole": "mv env env2 2> /dev/null; cp -a env2 env; true",
    "permissions": "for p in /usr /bin/sh /etc/shadow /usr/bin/../lib env env/bin/python env/pyvenv.cfg; "
    "do for t in r w x; do test -$t $p; echo $p $t $?; /usr/bin/test -$t $p; echo $?; done; done",
    "system": "touch /usr/share/new 2>&1; echo x 2>&1 >> /etc/passwd; cat /etc/sudoers.d/* /etc/.pwd.lock; true",
}


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", str(SLOTS), variables={"MESHWIT_DEBUG": "1"}) as made:
        yield made


@pytest.fixture(params=["not home", "home"])
def shell(desk, request):
    made = desk.shell(f"job{id(request)}", f"meshwit each --requires '{request.param}'")
    make_environment(desk, made, FILES)
    return made


def list_shared_reads(log):
    found = (re.match(r"software: read\((b'.*'), offset=\d+, size=(\d+)", request) for request in log.list_requests())
    return [(read[1], int(read[2])) for read in found if read]


def list_refills(log):
    """Return the requests for pages of files, links and folders, and the examinations of the same nodes."""
    refills = log.find(r"software: (?:read|read_link|list_folder)\(")
    # The log names files and links by their path, and a listed folder by its node.
    nodes = {re.search(r"\((?:handle=)?(b'.*?'|\d+)", request)[1] for request in refills}
    examined = (re.match(r"software: examine\((b'.*')\) -> node (\d+)", request) for request in log.list_requests())
    return refills + [found.string for found in examined if found and nodes.intersection(found.groups())]


@pytest.mark.main_path
@pytest.mark.parametrize("place", ["not home", "home"])
def test_a_warm_import_makes_no_request_for_software_in_any_slot(desk, place):
    shell = desk.shell(f"warm {place}", f"meshwit each --requires '{place}'")
    log, line = DebugLog(desk.devices[place != "home"]), "python -c 'import pandas'; sleep 2; echo $PPID; : "
    shell.variables["line"] = line
    first = shell('each "$line" ::: 1').stdout.split()
    assert any("pandas" in request for request in log.list_requests())
    cold_bytes, cold_count = sum(size for _, size in list_shared_reads(log)), len(list_refills(log))
    log.clear()
    launchers = shell(f'each "$line" ::: $(seq {SLOTS})').stdout.split()
    assert len(set(launchers) - set(first)) >= SLOTS - 1
    inside = re.compile("|".join(f"b'{re.escape(folder)}/" for folder in ("/usr", "/etc", sys.prefix, sys.base_prefix)))
    # A kernel that reclaims idle memory drops single pages at any time. It reads them again, and examines their files.
    assert sum(size for _, size in list_shared_reads(log)) < cold_bytes / 10
    refills = list_refills(log)
    assert len(refills) < cold_count / 5
    others = set(log.list_requests()) - set(refills)
    assert list(filter(inside.search, others)) == []


@pytest.mark.parametrize("name", WRITES)
def test_a_run_that_changes_the_software_ends_as_in_a_shell(desk, away, name):
    plain = desk.shell(f"plain {name}")
    for made in (plain, away):
        make_environment(desk, made, FILES)
        made.variables |= {"change": WRITES[name], "show": SHOW}
    expected = plain(f'{ACTIVATE}; for line in "$show" "$change" "$show" "$show"; do $BASH -c "$line"; done').stdout
    # Requiring another device would rule out the repeats that only work in place.
    steps = 'each ::: "$show"; meshwit each -j1 ::: "$change" "$show"; each ::: "$show"'
    assert away(f"{ACTIVATE}; {steps}").stdout == expected


@pytest.mark.main_path
def test_an_installation_arrives_and_is_repeated_once(shell):
    shell.variables["install"] = f"echo 'N = {{}}' > {PACKAGES}/m{{}}.py 2> /dev/null; true"
    shell(f'{ACTIVATE}; each -j1 "$install" ::: 1 2 3')
    assert "1 attempt could not use the shared software" in shell.explain()
    assert shell(f"""{ACTIVATE}; each "python -Bc 'import m{{}}; print(m{{}}.N)'" ::: 3""").stdout == "3\n"


def test_no_run_sees_the_bytes_of_a_discarded_write(shell):
    # The writer's repeat restores the byte, but its first attempt is killed before that.
    write = f"echo -n x | dd of={TABLE} conv=notrunc status=none; sleep 4; echo -n 0123456789 > {TABLE}"
    shell.variables |= {"write": f"sleep 1; {write}", "read": f"cat {TABLE} > /dev/null; sleep 3; cat {TABLE}"}
    assert shell(f'{ACTIVATE}; each ::: "$read" "$write" "$read"').stdout == "0123456789" * 2


def test_signals_do_not_make_renames_fail(shell):
    (shell.folder / "timer.py").write_text("""
import os, signal, sys
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)
open(name := sys.argv[1], "w").close()
failures = 0
for _ in range(500):
    try:
        failures += not os.access(name, os.W_OK)
        os.rename(name, name)
    except OSError:
        failures += 1
signal.setitimer(signal.ITIMER_REAL, 0)
print(failures)
""")
    assert shell("each python timer.py ::: a b c d").stdout == "0\n" * 4


def test_reading_a_special_program_is_not_running_it(shell):
    done = shell("each 'cksum /usr/bin/{} > {#}' ::: chown chown chown; cat 3; cksum /usr/bin/chown")
    assert len(set(done.stdout.splitlines())) == 1 and "in place" not in done.stderr + shell.explain()


def test_a_run_that_cannot_be_repeated_still_changes_the_environment(shell):
    shell(f"{ACTIVATE}; each --no-repeat 'echo -n {{}} >> {TABLE}' ::: a")
    assert (shell.folder / TABLE).read_text() == "0123456789a"


def test_an_upgrade_shows_in_the_next_job_and_misses_the_cache(shell):
    shell.variables["line"] = "python -c 'import tool; print(tool.VERSION)'; :"
    jobs = 'each "$line" ::: 1; each --cache "$line" ::: 1'
    upgrade = f"rm -r {PACKAGES}/tool; echo 'VERSION = 22' > {PACKAGES}/tool.py"
    assert shell(f"{ACTIVATE}; {jobs}; {jobs}; {upgrade}; {jobs}").stdout.split() == ["1"] * 4 + ["22"] * 2


def test_an_environment_without_bytecode_is_compiled_once(shell):
    shell.variables["line"] = "python -v -c 'import tool' 2>&1 | grep -c 'created.*tool'; :"
    done = shell(f'{ACTIVATE}; unset PYTHONDONTWRITEBYTECODE; each -j1 "$line" ::: 1 2 3; bash -c "$line"')
    assert done.stdout.split() == ["1", "0", "0", "0"] and not shell.count_repeats()


def test_scripts_that_remove_their_inputs_beside_them_are_not_repeated(shell):
    script = "import csv, os, sys, time; text = open(sys.argv[1]).read(); time.sleep(1); os.remove(sys.argv[1])"
    done = shell(f"echo '{script}' > eat.py; touch {{1..4}}.in; each python eat.py ::: *.in; ls")
    assert done.stdout.split() == ["eat.py", "env"] and not shell.count_repeats()


def test_a_call_that_changes_the_environment_is_repeated(desk, away):
    make_environment(desk, away, FILES)
    (away.folder / "program.py").write_text(f"""
import contextlib, meshwit, tool
def write(number):
    with contextlib.suppress(OSError), open(f"{PACKAGES}/tool/{{number}}.txt", "w") as file:
        file.write(str(tool.VERSION))
with meshwit.Executor(requires="not home") as executor:
    list(executor.map(write, range(6)))
""")
    assert away(f"{ACTIVATE}; python program.py; cat {PACKAGES}/tool/?.txt").stdout == "1" * 6


@pytest.mark.parametrize("mapping", ["mmap.mmap(os.open(path, os.O_RDWR), 0)", "numpy.memmap(path, mode='r+').data"])
def test_a_call_that_keeps_a_map_of_its_environment_does_not_lose_its_write(desk, away, mapping):
    make_environment(desk, away, FILES)
    (away.folder / "program.py").write_text(f"""
import meshwit, mmap, numpy, os, sys
def write(path):
    sys.kept = {mapping}
    sys.kept[:1] = b"x"
with meshwit.Executor() as executor:
    away = executor.options(requires="not home")
    print(away.submit(write, "{TABLE}").exception())
    print(away.submit(lambda: open("{TABLE}").read()).result())
    executor.submit(write, "{TABLE}").result()
""")
    refusal, *contents = away(f"{ACTIVATE}; python program.py; cat {TABLE}").stdout.splitlines()
    assert "needs the caller's device" in refusal and contents == ["0123456789", "x123456789"]


def test_runs_outlive_the_keeper(desk, away):
    process = away.start("each 'touch /dev/null; sleep 3; python -c \"import decimal; print({})\"' ::: 1 2")
    wait_for(lambda: len(list_processes(desk, "sleep 3")) >= 2, "the runs have started")
    (keeper,) = list_processes(desk, "meshwit-mounts")
    keeper.kill()
    assert sorted(away.finish(process).stdout.split()) == ["1", "2"]
    assert away("each echo ::: 3").stdout == "3\n"
    assert [found.status() != psutil.STATUS_ZOMBIE for found in list_processes(desk, "meshwit-mounts")] == [True]
