"""`meshwit undo` restores all that a job has changed, or says what is missing and fails."""

import json
import os
import shutil

import pytest

from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.commits.journal import list_journals
from meshwit.workspace.commits.journal_folders import share_undo_folder, undo_folder
from meshwit.workspace.commits.undoable_files import UndoableFiles
from tests.programs.hosts import Shell
from tests.workspace.killed_commit import read_tree

pytestmark = pytest.mark.processes

SCRIPT = """
Job:Bill()
{
    Table.Write("bill.csv", [Map(item: "frames", price: 3)]);
    Files.WriteText("new/deep/note.txt", "note");
    Files.Copy("kept.txt", "copies/");
    Files.Move("moved.txt", "done/");
    Files.Delete("deleted.txt");
    Grid.ForEach(name in ["a", "b"]) => Files.WriteText(name + ".txt", Text.Upper(name));
    Program.Run("echo more >> {}", "a.txt");
    Blob:result = Files.Read("kept.txt");
    Blob:second = Files.Read("b.txt");
}
"""


@pytest.fixture
def shell(tmp_path):
    if os.name != "posix" or not shutil.which("bash"):
        pytest.skip("needs bash")
    return Shell(tmp_path / "work")


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    (made := tmp_path / "work").mkdir()
    (made / "a").write_bytes(b"old")
    return made


def write(folder, name, content):
    UndoableFiles(folder, "job").write({folder / name: lambda file: file.write_bytes(content)})


def test_the_files_of_a_script(shell):
    (shell.folder / "bill.wit").write_text(SCRIPT)
    shell("for name in bill.csv kept.txt moved.txt deleted.txt a.txt; do echo $name > $name; done")
    before = shell.files()
    shell("meshwit run bill.wit --out results")
    assert shell("cat a.txt results/* done/*").stdout == "Amore\nkept.txt\nBmoved.txt\n"
    assert "job log" not in shell("meshwit undo Bill && meshwit undo Bill").stderr
    assert shell.files() == before


@pytest.mark.long
@pytest.mark.parametrize("name", ["bill.csv", "bill.xlsx"])
def test_an_edit_that_a_second_run_has_replaced_or_set_aside(shell, name):
    (shell.folder / "bill.wit").write_text(f'Job:Bill() {{ Table.Write("{name}", [Map(price: 3)]); }}')
    shell(f"meshwit run bill.wit; echo edited > {name}")
    before = shell.files()
    shell("meshwit run bill.wit")
    assert shell.files() != before
    shell("meshwit undo Bill")
    assert shell.files() == before


@pytest.mark.long
def test_a_file_that_was_written_in_place_is_named(shell):
    (shell.folder / "index.wit").write_text('Job:Index() { Document.Index("words.db", ["a"], ["some words"]); }')
    shell("meshwit run index.wit")
    report = json.loads(shell("meshwit undo Index --json", code=1).stdout)
    assert not report["complete"] and "words.db" in report["notes"][0]


def test_a_second_undo_restores_what_was_obstructed(folder):
    write(folder, "a", b"first")
    write(folder, "a", b"second")
    (folder / "a").write_bytes(b"the user's edit")
    for _ in range(2):
        assert "a was changed afterwards" in undo_job(list_journals()).missing[0]
    (folder / "a").rename(folder / "edit")
    assert not undo_job(list_journals()).missing
    assert read_tree(folder) == {"a": b"old", "edit": b"the user's edit"}


@pytest.mark.parametrize("afterwards", [os.remove, lambda file: file.write_bytes(b"edited")])
def test_a_moved_file_that_cannot_return_is_reported(folder, afterwards):
    UndoableFiles(folder, "job").move(folder / "a", folder / "b")
    afterwards(folder / "b")
    report = undo_job(list_journals())
    assert not report.restored and "is not restored" in report.missing[0]


def test_a_second_undo_reverses_an_obstructed_move(folder):
    UndoableFiles(folder, "job").move(folder / "a", folder / "b")
    write(folder, "c", b"new")
    for name in "ac":
        (folder / name).write_bytes(b"the user's file")
    for _ in range(2):
        assert len(undo_job(list_journals()).missing) == 2
    for name in "ac":
        (folder / name).unlink()
    assert not undo_job(list_journals()).missing and read_tree(folder) == {"a": b"old"}


def test_the_copy_of_an_expired_original_stays(folder):
    write(folder, "copy", b"old")
    UndoableFiles(folder, "job").delete(folder / "a")
    write(folder, "later", b"new")
    shutil.rmtree(list_journals()[0].kept)
    assert "no longer kept" in undo_job(list_journals()).missing[0] and read_tree(folder) == {"copy": b"old"}


def test_a_modified_original_does_not_replace_the_output(folder):
    write(folder, "a", b"new")
    (kept,) = list_journals()[0].kept.iterdir()
    kept.write_bytes(b"modified")
    assert kept.name in undo_job(list_journals()).missing[0] and read_tree(folder) == {"a": b"new"}


def test_outputs_that_are_gone_do_not_count_as_removed(folder):
    write(folder, "b", b"new")
    write(folder, "c", b"new")
    (folder / "b").unlink()
    assert undo_job(list_journals()).removed == 1


@pytest.mark.parametrize("name", ["a", "new"])
def test_a_change_whose_record_is_lost_fails_before_it_begins(folder, monkeypatch, name):
    write(folder, "earlier", b"kept")
    [journal], sync = list_journals(), os.fsync
    size = journal.file.size

    def cut_journal(descriptor):
        if os.path.samestat(os.fstat(descriptor), journal.file.path.stat()) and journal.file.size > size:
            os.truncate(journal.file.path, journal.file.size - 1)
        sync(descriptor)

    with monkeypatch.context() as patch, pytest.raises(OSError, match="lost a record"):  # noqa: PT012
        patch.setattr(os, "fsync", cut_journal)
        write(folder, name, b"new")
    assert read_tree(folder) == {"a": b"old", "earlier": b"kept"}
    assert not undo_job([journal]).missing and read_tree(folder) == {"a": b"old"}


def test_a_damaged_journal_is_reported(folder):
    write(folder, "b", b"new")
    write(folder, "a", b"new")
    (journal,) = list_journals()
    os.truncate(journal.file.path, journal.file.size - 1)
    assert "is damaged" in undo_job([journal]).missing[0] and read_tree(folder) == {"a": b"new"}
    (journal.path / "job").write_bytes(b"")
    assert "to repair it" in undo_job(list_journals()).missing[0]


def test_several_journals_are_reversed_in_the_order_of_their_changes(folder):
    for number, base in enumerate([folder, folder.parent, folder]):
        UndoableFiles(base, "job").write({folder / "a": lambda file, size=number: file.write_bytes(bytes(size))})
    report = undo_job(list_journals())
    assert (report.restored, report.missing, read_tree(folder)) == (1, [], {"a": b"old"})


def test_processes_of_a_home_follow_its_peer(folder, tmp_path, monkeypatch):
    """A peer may have been started with `--home`, as a service is."""
    of_peer = undo_folder()
    share_undo_folder(tmp_path / "other")
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "other"))
    assert undo_folder() == of_peer
    shutil.rmtree(of_peer)
    assert undo_folder() == tmp_path / "other" / "undo"
