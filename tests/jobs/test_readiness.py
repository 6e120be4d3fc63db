"""When a job is sent ahead, which programs it names, and when its submitter may be switched off."""

import ast
import os
import shutil
import sys

import pytest

from meshwit.client.jobs.compiling import installed_registry
from meshwit.events import Progressed
from meshwit.files.blob_store import BlobStore
from meshwit.lang.check.checker import compile_script
from meshwit.model.delivery import DeliveryTerms, NamedProgram, ScriptDetails
from meshwit.peer.delivery.named_programs import find_software, relies_on_installed
from meshwit.peer.delivery.readiness import Obstacle, SentSoftware, find_obstacle, is_long
from meshwit.peer.delivery.script_inputs import ScriptInputs, list_requirements
from meshwit.pycall.interpreters.source_strings import find_commands
from meshwit.workspace.ahead.manifest import FolderManifest
from meshwit.workspace.ahead.outside_inputs import find_outside_inputs
from tests.accounts import PATH

GRADE = NamedProgram(b"grade", b"/home/a/bin/grade", is_called=True, is_system=False, is_standalone=True)
PERL = NamedProgram(b"perl", b"/usr/bin/perl", is_called=True, is_system=True, is_standalone=False)
PYTHON = NamedProgram(b"python", b"/home/a/env/bin/python", is_called=True, is_system=False, is_standalone=False)
NOTHING, NAMED = SentSoftware(), SentSoftware(has_named=True)
PYTHON_SCRIPT = '''#!/usr/bin/env python
"""TOP/secret"""
def main(name):  # not private
    import msgspec, late
    print("sort", "/proc/cpuinfo", name.split("."), f"{name}/{name}", "[a-z]*", "~")
    print(f"{name}s", {"models": 1}, {".git", ".env", ".git/config"}, f"/tmp/{name}", f"~/{name}")
    print(os.path.join("large", name), Path.home() / "secret" / "only", "TOP/secret/" + name + ".txt")
    return open(f"TOP/models/{name}.bin"), Path.home() / "tables"
'''


@pytest.mark.parametrize(
    ("elapsed_s", "low_s", "expected"), [(5, None, False), (5, 20, False), (5, 26, True), (31, None, True)]
)
def test_a_job_is_long_by_its_low_estimate_or_its_age(elapsed_s, low_s, expected):
    progress = Progressed(1, 1, 0, 9, 1.0, remaining_s=100, remaining_low_s=low_s, at=5)
    assert is_long(elapsed_s, progress) == expected


@pytest.mark.parametrize(
    ("program", "sent", "is_installed", "has_views", "may_leave"),
    [
        (GRADE, NAMED, False, True, True),
        (GRADE, NOTHING, False, True, False),
        (GRADE, NAMED, False, False, False),
        (GRADE, NOTHING, True, False, True),
        (PERL, NOTHING, True, True, True),
        (PERL, NAMED, True, True, False),
        (PERL, NOTHING, False, True, False),
        (PERL, NAMED, False, True, False),
        (PYTHON, NOTHING, True, True, False),
        (PYTHON, NAMED, True, True, False),
        (PYTHON, SentSoftware(True, whole={b"python"}), False, True, True),
        (PYTHON, SentSoftware(True, whole={b"python"}), False, False, False),
        (PYTHON, SentSoftware(True, {b"python"}), False, True, True),
    ],
)
def test_programs_must_be_sent_whole_or_installed(program, sent, is_installed, has_views, may_leave):
    missing = set() if is_installed else {program.word}
    obstacle = find_obstacle(DeliveryTerms("each", programs=[program]), sent, missing, has_views=has_views)
    assert not obstacle.reason if may_leave else program.word.decode() in obstacle.reason


def test_nothing_is_promised_while_packages_are_on_their_way():
    terms, sent = DeliveryTerms("each", programs=[PERL]), SentSoftware(True, {b"perl"}, is_pending=True)
    assert find_obstacle(terms, sent, set(), has_views=True).is_temporary
    assert not find_obstacle(terms, sent, set(), has_views=False).reason


def test_half_an_installation_does_not_hide_that_of_the_standby():
    assert relies_on_installed([PERL]) and not relies_on_installed([GRADE, PERL])
    assert not relies_on_installed([PYTHON._replace(is_system=True)])


def test_before_any_run_the_promise_for_python_has_a_caveat():
    terms, sent = DeliveryTerms("each", programs=[PYTHON]), SentSoftware(True, whole={b"python"})
    assert "nothing names" in find_obstacle(terms, sent, set(), has_views=True).caveat
    assert find_obstacle(terms, sent._replace(traced={b"python"}), set(), has_views=True) == Obstacle()


def test_another_device_may_lack_the_packages_of_an_installed_python():
    terms = DeliveryTerms("each", programs=[PYTHON._replace(is_system=True)], modules=["numpy"])
    assert "numpy" in find_obstacle(terms, NOTHING, set(), has_views=False).reason


@pytest.mark.parametrize(
    ("traced", "packaged", "left_out", "caveat"),
    [
        ({b"perl"}, {b"perl"}, "", ""),
        (set(), {b"perl"}, "", "files of `perl` that no run has used yet"),
        ({b"perl"}, set(), "", "files of `perl` that no run has used yet"),
        ({b"perl"}, {b"perl"}, "torch", "torch"),
    ],
)
def test_after_a_run_the_promise_says_what_is_not_covered(traced, packaged, left_out, caveat):
    sent = SentSoftware(True, traced, packaged=packaged, left_out=left_out)
    terms = DeliveryTerms("each", programs=[GRADE, PERL])
    assert find_obstacle(terms, sent, {b"perl"}, has_views=True) == Obstacle(caveat=caveat)


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("import os; os.system(f'rev {x}'); open(x, 'w'); print('time is up')", {"rev {}", "rev "}),
        (
            "from subprocess import run as go\nline = [TOOL]; line += ['-v']; TOOL = 'xz'; go(line)",
            {"xz", "-v"},
        ),
        ("import subprocess as s\ndef sh(line, title): s.call(line, cwd='w')\nsh('tac a', 'file')", {"tac a"}),
        ("import os\ndef choose(): return 'gzip'\nfor tool in ('xz', choose()): os.popen(tool)", {"xz", "gzip"}),
        ("def run(x): pass\nrun('sort')", set()),
    ],
)
def test_only_the_strings_that_reach_a_start_are_commands(source, expected):
    assert find_commands(ast.parse(source)) == expected


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="uses the programs of Linux")
@pytest.mark.parametrize("command", ["python main.py a", "nice python -u -W error main.py", "./main.py", "./wrap.sh"])
def test_a_python_script_names_its_modules_programs_and_paths(tmp_path, command):
    inside = ("job/private", "job/a.csv", "job/models/a", "job/large/a", "job/.env", "job/.git/config")
    for name in (*inside, "tables/a", "models/1.bin", "secret/a", "secret/only", "logo.png"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("x")
    (folder := tmp_path / "job").joinpath("main.py").write_text(PYTHON_SCRIPT.replace("TOP", str(tmp_path)))
    (folder / "late.py").write_text(
        "import subprocess\nsubprocess.run(['gzip', 'the file']); subprocess.run('rev ../logo.png')"
    )
    (folder / "wrap.sh").write_text("#!/bin/sh\n[ -s $1 ] || python main.py $1\n")
    for name in ("main.py", "wrap.sh"):
        (folder / name).chmod(0o755)
    found = find_software([command], folder, {"PATH": PATH, "HOME": str(tmp_path)})
    assert found.modules == ["msgspec"]
    assert {b"gzip", b"rev"} <= (words := {each.word for each in found.programs}) and b"sort" not in words
    outside = [f"{tmp_path}/{name}" for name in ("logo.png", "models/*.bin", "secret/only", "tables")]
    assert found.patterns == [*outside, "large/*", "late.py", "main.py"]


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="uses the programs of Linux")
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("grade lua > report", {"grade": True}),
        ("nice grade | ~/bin/grade", {"grade": True, "~/bin/grade": True}),
        ("sh -c 'grade a'", {"grade": True}),
        ("python -Ic pass; sh -c 'grade a'; python -u -c 'lua = 1'", {"grade": True, "python": False}),
        ("wrap", {"wrap": True, "grade": True}),
        ("report a", {"report": True, "lua": False}),
    ],
)
def test_programs_are_found_behind_wrappers_and_scripts(tmp_path, command, expected):
    (tmp_path / "share/lua").mkdir(parents=True)
    (folder := tmp_path / "bin").mkdir()
    for name in ("grade", "lua", "python", "wrap", "report"):
        shutil.copy("/bin/true", folder / name)
    (folder / "wrap").write_text('#!/bin/sh\n# not lua\ngrade "$1"\n')
    (folder / "report").write_text("#!/usr/bin/env lua\ngrade()\n")
    inputs = set(command.split()[1:2]) - {"grade"}
    found = find_software([command], tmp_path, {"PATH": f"{folder}:{os.defpath}", "HOME": str(tmp_path)}, inputs)
    assert {each.word.decode(): each.is_standalone for each in found.programs if not each.is_system} == expected


@pytest.mark.parametrize(
    ("statement", "stays"),
    [
        ('Grid.ForEach(x in ["a"]) => Program.Run("cat {}", x);', False),
        ('Program.Run("date");', True),
        ('Show("a");', True),
        ('Grid.ForEach(x in ["a"]) => Show(x);', False),
        ('Grid.ForEach(x in ["a"]) => Program.Run("cat {}", x, cache: true);', False),
        ('Grid.ForEach(x in ["a"]) => Program.Run("cat {}", x, live: ["log"]);', True),
        ('Grid.ForEach(x in ["a"]) => Program.Run("cat {}", x, live: [x]);', True),
    ],
)
def test_a_program_outside_a_grid_step_or_with_live_files_needs_the_submitter(tmp_path, statement, stays):
    text = f'Job:Main() {{ {statement} }} Job:Show(String:x) {{ Return(Program.Run("cat {{}}", x)); }}'
    script = compile_script(text, installed_registry().offer, "main.wit").with_file_tasks(True, True)
    inputs = ScriptInputs(script, "Main", [], ScriptDetails())
    terms, _ = inputs.describe(DeliveryTerms("script"), tmp_path, BlobStore(tmp_path / "blobs"), {})
    assert bool(terms.obstacle) == stays


@pytest.mark.skipif(sys.platform != "linux", reason="uses the programs of Linux")
@pytest.mark.parametrize("has_platform", [False, True])
@pytest.mark.parametrize(("command", "is_portable"), [("./solve a", False), ("./wrap", False), ("./show", True)])
def test_a_binary_in_the_folder_needs_the_same_platform(tmp_path, command, is_portable, has_platform):
    for name in ("solve", "wrap", "show"):
        shutil.copy("/bin/true", tmp_path / name)
    (tmp_path / "wrap").write_text("#!/bin/sh\n./solve a\n")
    (tmp_path / "show").write_text("#!/bin/sh\ncat a\n")
    terms = DeliveryTerms("each", programs=find_software([command], tmp_path, {}).programs)
    obstacle = find_obstacle(terms, NOTHING, set(), has_views=False, has_platform=has_platform)
    assert not obstacle.reason if is_portable or has_platform else "./solve" in obstacle.reason


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux sends files outside the folder")
@pytest.mark.parametrize(
    ("comment", "command", "expected"),
    [
        ("", r"wc -l \"DATA/1.txt\" > {}.out", ["1.txt"]),
        ("", "wc -l DATA/{}.txt", ["1.txt", "2.txt"]),
        ("", "wc -l link/{}.txt", ["1.txt", "2.txt"]),
        ("", "sort --files0-from='DATA/{1}.txt'", ["1.txt", "2.txt"]),
        ("", "cat ../data/{/.}.csv", ["other.csv"]),
        ('~ Do not run this on "DATA" ~', "echo {}", []),
        ('~ "DATA/1.txt" and "../data" are private ~', "cat DATA/2.txt", ["2.txt"]),
    ],
)
def test_a_script_names_the_outside_inputs_of_its_commands_and_no_others(tmp_path, comment, command, expected):
    for name in ("job/own", "data/1.txt", "data/2.txt", "data/other.csv"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("x")
    (folder := tmp_path / "job").joinpath("link").symlink_to(data := tmp_path / "data")
    text = f'{comment}\nJob:Main() {{ Grid.ForEach(i in [1, 2]) => Program.Run("{command}", i); }}'
    script = compile_script(text.replace("DATA", str(data)), installed_registry().offer, "main.wit")
    inputs = ScriptInputs(script, "Main", [], ScriptDetails())
    terms, manifest = inputs.describe(DeliveryTerms("script"), folder, BlobStore(tmp_path / "blobs"), {})
    found = find_outside_inputs(manifest, 1000)
    assert sorted(os.path.basename(path).decode() for path in found.paths if os.path.isfile(path)) == expected
    assert terms.names_outside == bool(expected)


@pytest.mark.parametrize(("ending", "has_files"), [("Return(RESULT);", True), ('Trace("Return"); RESULT;', False)])
def test_only_a_script_that_returns_files_has_a_folder_for_them(ending, has_files):
    text = f"Job:Main() {{ {ending} }}".replace("RESULT", 'Files.Read("a")')
    script = compile_script(text, installed_registry().offer, "main.wit")
    assert bool(ScriptInputs(script, "Main", [], ScriptDetails(b"out")).details.out) == has_files


@pytest.mark.parametrize(
    ("options", "named"), [('Requires: "blender"', "blender"), ("Gpus: 1, Retries: count", "gpu"), ("Retries: 2", "")]
)
def test_the_requirements_of_a_script_are_known_before_it_runs(options, named):
    text = f'Job:Main(Int:count) {{ Grid.ForEach(x in ["a"], ProcessingOptions({options})) => Text.Upper(x); }}'
    found = list_requirements(compile_script(text, installed_registry().offer, "main.wit"), "Main")
    assert [named in expression for expression in found] == [True] * bool(named)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux sends files outside the folder")
@pytest.mark.parametrize(
    ("named", "room", "sent", "unsent"),
    [
        (["../data"], 200, ["data/a", "data/deep/b"], ""),
        (["link", "../data/a"], 200, ["data/a", "data/deep/b"], ""),
        (["../data", "../c"], 150, ["c"], "data"),
        (["../c"], 99, [], "/c"),
        (["..", "/", "/tmp", "/usr", "../d*", "../data/new", "/dev/null", "/dev/stdout"], 1000, [], ""),
        (["/proc/cpuinfo"], 1000, [], "/proc/cpuinfo"),
    ],
)
def test_inputs_outside_the_folder_are_sent_whole_or_reported(tmp_path, named, room, sent, unsent):
    for name in ("job/own", "data/a", "data/deep/b", "data/.secret", "c"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(bytes(100))
    (tmp_path / "job/link").symlink_to("../data")
    found = find_outside_inputs(FolderManifest(bytes(tmp_path / "job"), list(map(os.fsencode, named))), room)
    assert sorted(filter(os.path.isfile, found.paths)) == [bytes(tmp_path / name) for name in sent]
    assert found.unsent.endswith(unsent) if unsent else not found.unsent
