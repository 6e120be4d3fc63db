"""Without a file view, a call on another device uses its caller's files however it spells their paths."""

import contextlib
import json
import shutil
import sqlite3
import sys
from pathlib import Path

import pytest

from tests.accounts import COPIES, pin_default_folders
from tests.programs.hosts import Shell, separate_hosts

pytestmark = pytest.mark.processes

HABITS = Path(__file__).with_name("path_habits.py")
REFUSALS = {
    "credentials": "credentials",
    "credentials_through_a_listing": "credentials",
    "credentials_in_capitals": "credentials",
    "unknown_native_code": "native code (ctypes) may open",
    "untranslated_function": "a.csv",
    "path_through_a_pipe": "a program may open",
    "read_path_through_a_pipe": "a program may open",
    "read_path_in_a_variable": "a program may open",
    "read_path_in_a_list": "a program may open",
    "path_that_is_cut_in_a_shell": "starts another program",
    "listing_by_descriptor": "opened as a descriptor",
    "path_below_a_descriptor": "opened as a descriptor",
    "path_as_text": "may have taken for text",
    "path_that_a_script_opens_and_cuts": "c.csv",
    "path_as_a_pattern": "c.csv",
    "stored_path": "TaskError",
    "link_target": "a link whose copy has another target",
    "path_in_a_table": "names of its current folder",
    "new_credentials": "credentials",
    "changed_database": "a database that the call may change",
    "database_with_journal": "a database with a journal",
    "database_that_stays_open": "keeps it open",
}


def place_program(folder):
    """Copy the program into a new project below a folder, and return the project."""
    (source := folder / "habits" / "project" / "src").mkdir(parents=True, exist_ok=True)
    shutil.copy(HABITS, source / "main.py")
    return source.parent


def check_outcomes(group, printed):
    outcomes = json.loads(printed.splitlines()[-1])
    wrong = {name: text for name, text in outcomes.items() if REFUSALS.get(name, "equal") not in text}
    assert outcomes and not wrong, "\n\n".join(f"{name}: {text}" for name, text in wrong.items())


@pytest.fixture(scope="module")
def shell():
    """In a project of the first device. The second sees neither that nor the first one's home folder."""
    with separate_hosts(variables=COPIES) as (work, made):
        (home := work / "anna").mkdir()
        variables = pin_default_folders(made[0].user_home) | {"HOME": str(home)}
        yield Shell(place_program(work), made[0], variables=variables)


@pytest.mark.parametrize(
    "group", ["inside", "outside", *(pytest.param(each, marks=pytest.mark.long) for each in ("libraries", "home"))]
)
def test_calls_equal_plain_calls_or_stay_at_home(shell, group):
    check_outcomes(group, shell(f"{sys.executable} src/main.py d1 {group}").stdout)


WRITING = """
import os, sys, meshwit
from pathlib import Path

def convert(source):
    (target := Path.home() / "converted" / source.name).write_text(source.read_text().upper())
    return os.getcwd(), target

with meshwit.Executor(requires='peer == "d1"') as executor:
    for folder in ("src", ".."):
        os.chdir(folder)
        sources = sorted((Path.home() / "letters").iterdir())
        assert list(executor.map(convert, sources)) == [(os.getcwd(), Path.home() / "converted" / n) for n in "ab"]
"""


def test_outputs_outside_the_folder_are_undone(shell):
    shell("mkdir ~/letters ~/converted; echo a > ~/letters/a; echo b > ~/letters/b; echo old > ~/converted/a")
    (shell.folder / "convert.py").write_text(WRITING)
    assert shell(f"{sys.executable} convert.py; cat ~/converted/*").stdout == "A\nB\n"
    undo = "meshwit undo 2>&1 | awk '/convert.py/ {print $1}' | tac | xargs -n1 meshwit undo"
    assert shell(f"{undo} >&2; cat ~/converted/*").stdout == "old\n"


NAMED = """
import meshwit, sqlite3
from contextlib import closing
from pathlib import Path

def read(name):
    with closing(sqlite3.connect("file:rates.db?mode=ro", uri=True)) as rates:
        return (Path.home() / name).read_text() * rates.execute("select max(n) from rates").fetchone()[0]

print(*meshwit.map(read, ["word.txt"], name="words", requires='peer == "d1"'))
"""


@pytest.mark.long
def test_a_named_map_notices_changes_outside_the_folder_and_in_a_database(shell):
    (shell.folder / "named.py").write_text(NAMED)
    for word, rate in ("a", 1), ("bc", 1), ("bc", 2):
        with contextlib.closing(sqlite3.connect(shell.folder / "rates.db")) as rates:
            rates.executescript(
                f"create table if not exists rates(n unique); insert or ignore into rates values ({rate})"
            )
        line = f"grep -qs {word} ~/word.txt || printf {word} > ~/word.txt; {sys.executable} named.py"
        assert shell(line).stdout == f"{word * rate}\n"
