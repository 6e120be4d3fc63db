"""`--cache` gives the result of running again, and skips the run where it can."""

import json
import random
import re
import shutil
import signal
import tempfile
from pathlib import Path

import pytest

from meshwit.programs.run_cache.cached_runs import decode_run
from tests.file_view.user_hosts import desk_of
from tests.pipelines.cached_cases import NATIVE, PYTHON, CaseBatch

pytestmark = pytest.mark.processes

long = pytest.mark.long
needs_tools = pytest.mark.skipif(not all(map(shutil.which, ("gcc", "make", "perl"))), reason="needs gcc, make and perl")
AWAY = "--requires 'not home'"
MARK = "od -An -N8 -tx8 /dev/urandom"
"""Prints the same only if it is restored."""
STANDARD = [
    "cat in > out",
    "sort in -o out",
    "cp in out",
    "wc -l < link > part; tee out < part",
    "sed s/a/b/ in > part && mv part out",
    "rm -f out; grep -c a in > out",
    "mkdir -p made/deep; awk 1 in > made/deep/out",
    "cat in >> log",
    "cat in > out; chmod +x out",
    "sha256sum d/*.txt folder/sub/2* oth* > out",
    "find d -name '*.txt' | sort; ls d",
    "[ -e flag ] && echo flag; [ -x in ] && echo runs; [ -s other ] && echo full; readlink link",
    "gzip -nc in > out",
]
IGNORE_TIMES = [
    *STANDARD,
    "PATH=early:bin:$PATH tool in > out",
    f"""{PYTHON} -c 'import csv, pathlib, words; exec("print(*csv.reader(pathlib.Path(\\"in\\").open()))")'""",
    "for name in in other; do eval '[ -s $name ]' && cat $name; done",
    "env -C d sh -c 'for f in *.txt; do [ -f $f ] && cat $f; done' > out",
    "date > /dev/null; TZ=UTC gcc -E -P -xc in > out",
    "echo 'int x;' | gcc -xc -c -o out -",
    f"{PYTHON} main.py",
    f"{NATIVE} > out",
]
READ_TIMES = [
    f"PYTHONPATH=lib/python3/site-packages {PYTHON} -c 'import ages' < in",
    "gzip -c < in > out",
    "~/built/age < in",
    "perl -e 'print((stat q(in))[9])'",
    f"""{PYTHON} -c 'import os; print(os.fstat(os.open("in", 0))[8])'""",
]
"""Only `--cache` notices that these use times."""
OTHERS = [
    "[ in -nt other ] && echo newer || echo older",
    "env test in -ot other; echo $?",
    "ls -l --full-time in d/sub/2.txt | cut -d' ' -f1,5-; ls -t in other",
    "stat -c '%Y %a %s' in; date -r other",
    "stat -c %Y d/sub",
    "stat --cached=always -c %Y in",
    "find in other -newer d/sub/2.txt",
    "tar --sort=name --numeric-owner -cf out in d",
    "cp -p in out",
    "cp -u in other",
    "cp -n in out; true",
    "echo 'other: in; @echo outdated' | make -f -",
    "perl -ne 'print uc' in > out",
    f"""{PYTHON} -c 'import os; print(sorted(os.listdir()), open("words.py").read())'""",
    f"""{PYTHON} -c 'f = open("log", "a"); print(f.tell() > 0, file=f)'""",
    "[ -e out ] || cat in > out",
    "[ -w out ] && echo there; cat in > out",
    "cp out backup; cat in > out",
    "set -C; cat in > out; echo $?",
    "[ -s log ] || echo header >> log; cat in >> log",
    "echo line >> log; wc -l < log",
    "printf X | dd of=out conv=notrunc status=none",
    "dd if=in of=out conv=nocreat status=none; true",
    "truncate -s 3 out",
    "mkdir made && echo new; cat in > made/out",
    "mkdir -p made; ls made; cat in > made/out",
    "mkdir -p made; cat made/out; cat in > made/out",
    "rm out; echo $?; cat in > out",
    "rm -rf made; cp -r d made",
    "mv other moved; cat moved; true",
    "mv d e; cat e/1.txt; mv e d",
    "sed -i s/b/c/ in",
    "chmod 600 other; ln -sf in out",
    "echo *",
]
EDITS = [
    *[":"] * 4,
    "echo {n} > in",
    "printf 'b\\na\\n' > in",
    "cp -p in was; tr ab0-8 ba1-9 < was > in; touch -r was in; rm was",
    "touch -d @1600000{n} in",
    "touch -d @1600000{n} other d/sub",
    "chmod {mode} in",
    ": > other",
    "echo {n} > other",
    "echo {n} > out",
    "chmod {mode} out",
    "rm -f out; ln -s other out",
    "rm -rf out log made moved",
    "echo {n} > log",
    "mkdir -p made; echo {n} > made/out",
    "rm flag || touch flag",
    "ln -sfn other link",
    "echo {n} > d/{n}.txt",
    "echo {n} > d/1.txt",
    "rm d/1.txt",
    "sed -i 's/tool [0-9]*/tool {n}/' bin/tool",
    "sed -i 's/f\"[0-9]*/f\"{n}/' main.py",
    "echo WORD={n} > lib/words.sh; : tool",
    "echo 'WORD = {n}' > words.py; : main.py",
    "rm extra.py || touch extra.py; : main.py",
    "cp ~/built/libword$(({n} % 2 + 1)).so lib/libword.so; : native",
    "rm early/tool || cp /bin/echo early/tool",
]
NAMES = re.compile(r"\b(?:in|other|out|log|made|flag|link|d|tool|main|native)\b")


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", "1") as made:
        yield made


@pytest.fixture
def shell(desk, request):
    return desk.shell(f"job{id(request)}", "meshwit each --cache")


def compare_with_shell(desk, seed, commands, rounds, mode="times"):
    """Most edits concern a file that the command names."""
    chance, batch, hits = random.Random(seed), CaseBatch(desk, f"seed{seed}", commands, mode), 0
    places = [AWAY] if seed % 2 else ["", "--here"]  # another requirement would be a miss
    batch.run(places[0])
    for number in range(rounds):
        edits = []
        for command in commands:
            related = [edit for edit in EDITS if set(NAMES.findall(edit)) & set(NAMES.findall(command))]
            edit = chance.choice(related if related and chance.random() < 0.7 else EDITS)
            edits.append(edit.format(n=chance.randrange(100, 1000), mode=chance.choice((600, 644, 755))))
        batch.edit(edits)
        hits += sum(batch.run(chance.choice(places), colour="blue" if number == 6 else "red"))
    print(f"{hits} of {len(commands) * rounds} cases were restored")
    return hits


@needs_tools
def test_a_few_edits_give_no_stale_result(desk):
    assert compare_with_shell(desk, 100, IGNORE_TIMES[::3] + OTHERS[::9], rounds=1)


@needs_tools
@pytest.mark.parametrize(("seed", "mode"), [(0, "content"), (1, "times")])
@pytest.mark.very_long
def test_a_thousand_edits_give_no_stale_result(desk, seed, mode):
    scripted = [command for command in IGNORE_TIMES if re.search("tool|main|native", command)]
    commands = IGNORE_TIMES + OTHERS + 2 * scripted + (READ_TIMES if mode == "times" else [])
    assert compare_with_shell(desk, seed, commands, rounds=10, mode=mode) > 60


@long
@needs_tools
@pytest.mark.parametrize(("place", "mode"), [(AWAY, "content"), ("--here", "times")])
@pytest.mark.main_path
def test_times_and_earlier_outputs_cause_no_miss(desk, place, mode):
    batch = CaseBatch(desk, f"hits-{mode}", IGNORE_TIMES if mode == "content" else STANDARD, mode)
    assert not any(batch.run(place))
    for edit in ("touch in other *.py d d/*.txt bin/* lib/*", "echo stale > out", "rm -rf out log made"):
        batch.edit([edit] * len(batch.commands))
        assert all(batch.run(place)), edit + batch.shell.explain()


@long
@needs_tools
@pytest.mark.parametrize("mode", ["content", "times"])
def test_programs_that_use_times_or_outputs_notice_them(desk, mode):
    batch = CaseBatch(desk, mode, OTHERS + (READ_TIMES if mode == "times" else []), mode)
    for edit in (":", "rm -rf out log made; touch -d @1600000500 in d/sub", ":", "touch -d @1600000900 other"):
        batch.edit([edit] * len(batch.commands))
        batch.run()


@long
@needs_tools
def test_code_outside_the_command_and_its_scripts_gives_no_stale_result(desk):
    commands = [
        "zcat sh.gz | sh",
        "zcat sh.gz > $$; . ./$$; rm $$",
        ". <(zcat sh.gz)",
        'eval "$(zcat sh.gz)"',
        f"zcat py.gz | {PYTHON}",
        f"zcat py.gz > $$; {PYTHON} $$; rm $$",
        f"""{PYTHON} -c 'import gzip; exec(gzip.open("py.gz").read())'""",
        f"PYTHONPATH=lib/python3/site-packages {PYTHON} -c 'import words, watcher'",
        "./bare oth*",
    ]
    setup = """echo '[ in -nt other ]; echo $?' | gzip > sh.gz; echo 'echo d/*' > bare; chmod +x bare
        echo 'import os; print(os.path.getmtime("in"))' | gzip > py.gz
        echo 'import os; print(os.path.getmtime("words.py"))' > lib/python3/site-packages/watcher.py"""
    batch = CaseBatch(desk, "unseen", commands)
    for edit in (setup, "touch -d @1600000500 in words.py d/new"):
        batch.edit([edit] * len(commands))
        batch.run("--here")


def check_edit_shows(desk, name, commands, setup, edit):
    """Each command is restored until the edit, which changes what it prints in a shell."""
    batch = CaseBatch(desk, name, commands)
    batch.edit([setup] * len(commands))
    batch.run("--here")
    assert all(batch.run("--here")), batch.shell.explain()
    before = batch.outputs
    batch.edit([edit] * len(commands))
    batch.run("--here")
    assert not [command for command, old, new in zip(commands, before, batch.outputs, strict=True) if old == new]


@long
@needs_tools
def test_times_count_however_the_code_is_spelled(desk):
    tests = [
        "t=test; o=n; $t in -${o}t other",
        'e""val "[ other -o""t link ]"',
        'set -- [ in -n\\t d ]; "$@"',
        "[ in -nt /dev/stdin ] < other",
        "[ other -ot /dev/stdin ] < in",
        "[ in -nt /dev/null ]",
        "[ linked -ef twin ]",
    ]
    python = [
        'import sys; print(sys.modules["posix"].__getattribute__("fst" "at")(0)[8])',
        'import os, words; file = open("in"); print(os.fstat(file.fileno())[8])',
        'import words; print(words.__loader__.path_stats("in"))',
    ]
    commands = [
        *(f"{shell} -c '{test}; echo $?'" for shell in ("bash", "sh") for test in tests),
        "[[ in -nt other ]]; echo $?",
        "[ -N in ]; echo $?",
        "[ -N early ]; echo $?",
        *(f"{PYTHON} -c '{code}' < in" for code in python),
        """perl -e '$_ = "x"; s,x,"(st" . "at q(in))[9]",ee and print'""",
        "gcc -E -P -xc in",
        "gcc -E -P -xc - < in",
    ]
    setup = "echo __TIMESTAMP__ > in; : > linked; ln linked twin; touch -d @1600000000 in"
    check_edit_shows(desk, "spelled", commands, setup, "touch -m -d @4000000000 in early; rm twin; cp -p linked twin")


@long
@needs_tools
def test_listed_names_count_however_the_code_is_spelled(desk):
    commands = [
        "sour''ce ./all; echo oth*",
        "{sour,}ce; echo oth*",
        f"""{PYTHON} -c 'import os; print(sorted(os.__getattribute__("list" "dir")()))'""",
        f"{PYTHON} -c 'import extra' 2> /dev/null; echo $?",
    ]
    check_edit_shows(desk, "listed", commands, "echo 'echo e*' | tee all > ce", "mkdir extra; touch extra/a.py")


@long
@needs_tools
def test_a_script_that_lists_its_own_folder_sees_new_files(desk):
    listings = [
        "import os; names = os.listdir(); import json",
        "import os; os.path.isdir('.'); names = os.listdir(); import json",
        "import os; os.path.isdir('.'); names = os.listdir(); import words",
        "import pathlib; open('out', 'w'); names = list(pathlib.Path().glob('*')); import encodings.cp850",
        "import glob; names = glob.glob('*.csv')",
    ]
    commands = [f'{PYTHON} -B {flag} -c "{code}; print(sorted(names))"' for code in listings for flag in ("", "-I")]
    del commands[5]  # with -I, Python does not find `words`
    check_edit_shows(desk, "own-folder", commands, "touch out", "touch new.csv")


@long
@needs_tools
@pytest.mark.parametrize("choice", ["each --cache-by content", "MESHWIT_CACHE_IGNORE=times,session each"])
def test_an_unknown_program_depends_on_times_unless_it_is_cached_by_content(shell, choice):
    def run(setup, each="each"):
        return shell(f"{setup}; {each} --here '{MARK}; ./program {{}}' ::: in")

    shell("cp $(command -v sort) program; echo 1 > in")
    assert run("export WINDOWID=1").stdout == run("export WINDOWID=2; touch . ..").stdout
    assert "--cache-by content" in run("touch in").stderr
    assert "--cache-by" not in run("echo 3 > in").stderr
    first = run("touch in", choice).stdout
    assert run("touch in program", choice).stdout == first
    assert first not in (run(":").stdout, run("echo 2 > in", choice).stdout)
    assert "not 'dates'" in run("export MESHWIT_CACHE_IGNORE=dates").stderr
    line = f"for time in 1 2; do touch -d @$time in; {choice} --here stat -c %Y ::: in; done"
    assert shell(line).stdout == "1\n2\n"


@long
def test_python_with_a_native_package_is_restored(shell):
    (shell.folder / "main.py").write_text(
        """import importlib.metadata, numpy, pathlib
assert pathlib.Path().resolve().is_dir() and importlib.metadata.version("numpy")
numpy.savetxt("out", numpy.loadtxt("in", ndmin=1))"""
    )
    line = 'each --here "cd $PWD && python main.py" ::: 1'
    done = shell(f"echo 1 > in; {line} 2> /dev/null; touch other; {line}")
    assert "missed" not in (explained := shell.explain()) and "could not" not in done.stderr, explained


@long
@needs_tools
def test_a_run_that_builds_and_starts_a_program_is_restored(shell):
    line = "each --here --cache-by content 'gcc -flto {} -o program && ./program' ::: main.c"
    shell("echo '#include <stdint.h>\nint main() {} // eval $x' > main.c")
    done = shell(f"{line} 2> /dev/null; rm program; touch main.c; {line}")
    assert "1 on cache" in done.stderr, shell.explain()


@long
@pytest.mark.skipif(not shutil.which("ffprobe"), reason="needs ffmpeg")
def test_ffmpeg_depends_on_times_only_if_it_asks_for_them(shell):
    shell("ffmpeg -f lavfi -i color -frames 1 1.png")
    probe = "ffprobe -v error -show_entries packet=pts -of csv -{} 1 %d.png"
    for second in (1000, 2000):
        done = shell(f"touch -d @{second} 1.png; each --here -k {probe} ::: start_number ts_from_file")
        assert done.stdout.split() == ["packet,0", f"packet,{second}"]
    assert "1 on cache" in done.stderr


@long
def test_bytecode_that_a_run_makes_on_purpose_is_restored(shell):
    (shell.folder / "main.py").write_text('__import__("py_" "compile").compile("words.py")')
    done = shell("touch words.py; for n in 1 2; do each --here python ::: main.py; rm -r __pycache__ || exit; done")
    assert "1 on cache" in done.stderr


@long
def test_a_command_that_was_cut_short_is_not_cached(shell):
    line = "meshwit exec --cache 'seq 2000000; true' < /dev/null"
    assert shell(f"{line} | head -1; {line} | tail -1").stdout == "1\n2000000\n"
    line = """meshwit exec --cache 'trap "stop=1" USR1; echo started; sleep 4; echo "stop=$stop"' < /dev/null"""
    signalled = shell.start(f"exec {line}")
    assert signalled.stdout.readline() == "started\n"
    signalled.send_signal(signal.SIGUSR1)
    shell.finish(signalled, None)
    assert shell(line).stdout == "started\nstop=\n"


@long
def test_other_requirements_are_a_miss(shell):
    first, second = (shell(f"each {place} '{MARK}; :' ::: 1").stdout for place in ("--requires home", AWAY))
    assert "the requirement has changed" in shell.explain()
    assert first != second == shell(f"each {AWAY} '{MARK}; :' ::: 1").stdout
    line = f"meshwit result --wait $(each --detach %s '{MARK}; :' ::: 2)"
    marks = [shell(line % place).stdout for place in ("", "--requires file_view", "")]
    assert marks[1] != marks[0] == marks[2]


@long
@pytest.mark.main_path
def test_a_miss_is_explained_and_a_restore_is_undone(shell):
    line = f"each -k '{MARK}; cat {{}} > {{}}.out' ::: a b"
    first = shell(f"echo 1 > a; echo 2 > b; {line}").stdout.split()
    done = shell(f"touch a; echo 3 > b; echo mine > a.out; {line}")
    assert [old == new for old, new in zip(first, done.stdout.split(), strict=True)] == [True, False]
    assert shell.files()["a.out"] == b"1\n"
    assert "item 2 (b) missed the cache: b has changed" in shell.explain()
    assert shell(re.search(r"meshwit undo \w+", done.stderr)[0] + "; cat a.out").stdout.endswith("mine\n")


def list_stored(desk, store):
    return [path for path in desk.caller.folder.rglob(f"{store}/**/*") if path.is_file()]


@long
def test_variables_and_stdin_count_but_are_not_stored(shell, desk):
    def run(variables, stdin="x"):
        return shell(f"export {variables}; echo {stdin} | each --pipe '{MARK}; cat; printenv TMUX_PANE; true'")

    first = run("TOKEN=swordfish WINDOWID=1").stdout
    assert run("TOKEN=swordfish WINDOWID=2").stdout == first
    assert first not in (run("TOKEN=swordfish", "y").stdout, run("TOKEN=swordfish TMUX_PANE=1").stdout)
    run("TOKEN=other TMUX_PANE=1")
    assert "the variable TOKEN has changed" in shell.explain()
    for path in list_stored(desk, "runs"):
        assert not path.stat().st_mode & 0o077
        assert path.parent.name == "digests" or "swordfish" not in repr(decode_run(path.read_bytes()))


@long
@pytest.mark.parametrize("command", ["'echo $KITTY_PID; :'", "sh named.sh", "--env KITTY_PID python unnamed.py"])
def test_session_variables_count_when_they_are_named(shell, command):
    (shell.folder / "named.sh").write_text("printenv KITTY_PID")
    (shell.folder / "unnamed.py").write_text("import os; print(os.environ['KITTY_PID'])")
    done = shell(f"for n in 1 2 1; do KITTY_PID=$n each --here {command} ::: x; done")
    assert done.stdout.split() == ["1", "2", "1"] and "1 on cache" in done.stderr


@long
@pytest.mark.main_path
def test_damaged_and_evicted_entries_are_misses(shell, desk):
    def damage(store):
        for path in list_stored(desk, store):
            path.write_bytes(path.read_bytes()[:-1] + b"?")

    line = f"rm -f out; each --here '{MARK}; seq {{}} > out' ::: 200000 && seq 200000 | cmp - out"
    marks = [shell(line).stdout]
    for lose in (
        lambda: damage("runs"),
        lambda: damage("blobs"),
        lambda: [path.unlink() for path in list_stored(desk, "blobs")],
        lambda: shell("meshwit cache prune --all"),
    ):
        lose()
        marks.append(shell(line).stdout)
        assert shell(line).stdout == marks[-1]
    assert len(set(marks)) == len(marks)


@long
def test_runs_with_unseen_inputs_are_not_cached(shell):
    scripts = ["exit 1", "cat /proc/uptime", "cd /proc; cat uptime", "ls /dev/shm", "hostname"]
    for number, script in enumerate(scripts):
        (shell.folder / f"{number}.sh").write_text(script)
    shell("mkdir ../data")
    for line in (
        "each --json sh ::: *.sh",
        "each --json --local ../data echo ::: 1",
        "MESHWIT_FILE_VIEW=off each --json echo ::: 2",
    ):
        done = shell(f"{line}; {line}", code=None)
        assert "cache" not in {json.loads(run)["device"] for run in done.stdout.splitlines()}
        assert "could not be cached" in done.stderr


@long
def test_a_change_to_the_system_is_seen_at_once(shell):
    with tempfile.TemporaryDirectory(dir="/usr/lib") as name:
        (folder := Path(name)).chmod(0o755)
        line = f"each {AWAY} -j1 'cat {folder}/a {folder}/b*; : {{}}' ::: 1 2 3"
        for file, text, expected in (("c", "", ""), ("a", "1", "1"), ("a", "2", "2"), ("b1", "3", "23")):
            (folder / file).write_text(text)
            assert shell(line).stdout == 3 * expected
        assert "3 on cache" in shell(line).stderr


@long
def test_an_input_that_changes_during_a_run_leaves_no_stale_entry(shell):
    line = "each --here --lb 'cat {} > out; echo read; sleep 1' ::: in"
    shell(f"echo 1 > in; {line} | (read; echo 2 > in; cat)")
    assert shell(f"for n in 2 1; do echo $n > in; {line} > /dev/null; cat out; done").stdout == "2\n1\n"


@long
def test_restored_runs_that_share_a_file_stay_serial(shell):
    line = "echo 0 > n; each 'echo $(($(cat n) + {})) > n' ::: 1 1 1 2 2; cat n"
    assert [shell(line).stdout for _ in range(3)] == ["7\n"] * 3


@long
def test_delay_does_not_wait_for_a_restored_run_to_start(shell):
    line = "each --here -k --lb --delay 0.1 echo ::: 1 2"
    assert shell(f"{line}; {line} 3").stdout.split() == ["1", "2", "1", "2", "3"]


@long
def test_a_busy_device_does_not_hold_up_a_miss(shell):
    busy = shell.start(f"exec meshwit each {AWAY} -u 'echo started; sleep' ::: 600")
    try:
        assert busy.stdout.readline() == "started\n"
        shell("each --title miss --requires home echo ::: 1")
        assert "missed the cache" in shell.explain()
        assert "completed" in shell("meshwit status miss", code=None).stdout
    finally:
        busy.terminate()
        shell.finish(busy, None)


COMMAND = f"({MARK}; cat {{}}; printenv COLOUR) > {{}}.out"
CALLERS = {
    "python": f"""python -c 'import meshwit; meshwit.each("{COMMAND}", ["a", "b"], cache=True)'""",
    "python-detached": f"""python -c 'import meshwit as m
m.each("{COMMAND}", ["a", "b"], cache=True, detach=True).result()'""",
    "detached": f"meshwit result --wait $(each --detach '{COMMAND}' ::: a b)",
    "call": "meshwit run call.wit",
    "grid": "meshwit run grid.wit",
    "grid-here": "meshwit run --here grid.wit",
}


@long
@pytest.mark.parametrize("caller", CALLERS)
def test_every_caller_uses_the_cache(shell, caller):
    def run(edit):
        shell(f"export COLOUR=red; rm -f *.out; {edit}; {CALLERS[caller]}")
        return [shell.files()[name] for name in ("a.out", "b.out")]

    call = f'Program.Run("{COMMAND}", %s, cache: true);'
    grid = 'MapCollection:runs = Grid.ForEach(name in ["a", "b"]) => ' + call % "name"
    for name, body in (("call", call % '"a"' + call % '"b"'), ("grid", grid)):
        (shell.folder / f"{name}.wit").write_text(f"Job:Main() {{ {body} }}")
    first, second = run("echo 1 > a; echo 2 > b"), run("echo 3 > b")
    assert second[0] == first[0] and second[1].endswith(b"\n3\nred\n")
    assert run("COLOUR=blue")[0].endswith(b"\n1\nblue\n")
