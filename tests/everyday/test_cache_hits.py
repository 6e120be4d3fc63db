"""What happens between two runs of a command in everyday work causes no miss, and no stale result."""

import json

import pytest

pytestmark = pytest.mark.long


def run_cached(shell, command, *edits, option="--cache"):
    """Run a command after each edit. Returns whether it was restored each time, and the messages."""
    done = shell("; ".join(f"{edit}; each --here --json {option} '{command}' ::: in" for edit in edits))
    return [json.loads(row)["device"] == "cache" for row in done.stdout.splitlines()], done.stderr


@pytest.mark.parametrize(
    ("script", "command"),
    [
        ("import csv, sys; print(*csv.reader(open(sys.argv[1])))", "python script"),
        ("import library, sys; print(open(sys.argv[1]).read())", "python script"),
        ("console.log(require('fs').readFileSync(process.argv[2]))", "node script"),
        ("class Sum { public static void main(String[] a) { new java.io.File(a[0]).length(); } }", "java Sum"),
        ('wc -l < "$1"', "sh script"),
    ],
    ids=["python", "python with a module", "node", "java", "sh"],
)
def test_a_new_terminal_and_unrelated_files_are_no_miss(shell, script, command):
    (shell.folder / "script").write_text(script)
    if command.startswith("java"):
        shell("cp script Sum.java; javac Sum.java")
    edits = "echo 1 > in; touch library.py", "cd /; cd - >&2; export TMUX_PANE=%3; touch notes ~/unrelated", "date > in"
    hits, messages = run_cached(shell, command, *edits)
    assert hits == [False, True, False], messages


@pytest.mark.parametrize(
    ("content", "command", "option"),
    [
        ("# Title", "pandoc -f markdown {} -o out.html", "--cache"),
        ("P1 1 1 0", "convert {} out.png", "--cache-by content"),
        ("fn main() {}", "rustc --crate-name main {} -o out", "--cache-by content"),
    ],
    ids=["pandoc", "convert", "rustc"],
)
def test_an_earlier_output_is_a_miss_at_most_once(shell, content, command, option):
    hits, messages = run_cached(shell, command, f"echo '{content}' > in", ":", ":", option=option)
    assert hits[2], messages


@pytest.mark.parametrize(
    "code",
    [
        "import logging; logging.basicConfig(filename='log'); logging.error('line')",
        "with open('log', 'a') as file: file.write('row\\n' if file.tell() else 'head\\nrow\\n')",
    ],
    ids=["logging", "header"],
)
def test_a_restored_run_appends_to_its_log(shell, code):
    (shell.folder / "script").write_text(code)
    expected = shell("for n in 1 2 3; do python script; done; cat log; rm log").stdout
    hits, messages = run_cached(shell, "python script", ":", ":", "rm log", ":", ":")
    assert all(hits[2:]), messages
    assert shell("cat log").stdout == expected


def test_tool_state_is_an_input_only_if_the_run_leaves_it_alone(shell):
    (shell.folder / "script").write_text("""
import pathlib, time
folder = pathlib.Path.home() / ".cache/hub"
(folder / "last").write_text((folder / "last").read_text() + str(time.time()))
print((folder / "model").read_text())
""")
    edits = "h=~/.cache/hub; mkdir -p $h; touch $h/{last,model}", "echo mine > $h/last", ":", "echo new > $h/model"
    hits, messages = run_cached(shell, "python script", *edits)
    assert hits == [False, True, True, False], messages
    assert shell("head -1 ~/.cache/hub/last").stdout == "mine\n"


def test_a_database_and_a_new_model_in_a_cache_folder_are_inputs(shell):
    (shell.folder / "script").write_text("""
import pathlib, sqlite3
folder = pathlib.Path.home() / ".cache/models"
(folder / "lock").write_text("taken")
print(max(folder.glob("*.bin")).read_text(), *sqlite3.connect(folder / "index").execute("pragma user_version"))
""")
    change = """python -c "import sqlite3; sqlite3.connect('$m/index').execute('pragma user_version = %d')" """
    setup = f"m=~/.cache/models; mkdir -p $m; touch $m/{{lock,1.bin}}; {change % 1}"
    hits, messages = run_cached(shell, "python script", setup, ":", change % 2, "touch $m/2.bin")
    assert hits == [False, True, False, False], messages


def test_an_edit_counts_for_a_tool_that_only_examines_known_sources(shell):
    (shell.folder / "script").write_text("import os; print(os.path.getmtime('in') > 5 and open('in').read())")
    edits = "echo 1 > in; touch -d @1 in", "touch -d @2 in", "echo 2 > in"
    assert run_cached(shell, "python script", *edits, option="--cache-by content")[0] == [False, True, False]


def test_every_step_of_a_makefile_is_restored_after_cleaning(shell):
    (shell.folder / "Makefile").write_text(
        "b.txt: a.bam; samtools flagstat a.bam > b.txt\na.bam: s.sam; samtools sort -n s.sam > a.bam\n"
    )
    line = "meshwit make -s --cache-by content; cat b.txt; rm a.bam b.txt"
    first, second = shell(f"printf '@SQ\\tSN:a\\tLN:9\\n' > s.sam; {line}"), shell(f"cd ..; cd - >&2; {line}")
    assert first.stdout == second.stdout and "2 on cache" in second.stderr


RANDOM = "perl -ne 'print rand' in > out"
CALLERS = {
    "exec": f'meshwit exec --cache-by content "{RANDOM}"',
    "detached": f'meshwit result --wait $(each --detach --cache-by content ::: "{RANDOM}")',
    "python": "python main.py",
    "script": "meshwit run main.wit",
}


@pytest.mark.parametrize("caller", CALLERS)
def test_every_caller_can_cache_by_content(shell, caller):
    (shell.folder / "main.py").write_text(f'import meshwit; meshwit.each("{RANDOM}; :", [1], cache_by="content")')
    (shell.folder / "main.wit").write_text(f'Job:Main() {{ Program.Run("{RANDOM}", cacheBy: "content"); }}')
    outputs = [shell(f"echo {n} > in; {CALLERS[caller]} >&2; cat out; rm out").stdout for n in (1, 1, 2)]
    assert outputs[0] == outputs[1] != outputs[2]
