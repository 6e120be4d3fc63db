"""What a run sees of the folder, and what becomes of its changes. Both ends are in this process."""

from __future__ import annotations

import os
import shutil

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from meshwit.peer.blobs.store import BlobStore
from meshwit.programs.caller_folder import CallerFolder, CommandOptions
from meshwit.programs.execution import execute
from meshwit.programs.messages import RunReply, pack
from meshwit.programs.run_host import RunHost
from meshwit.programs.served_folder import Describe, ServedFolder
from meshwit.programs.templates import Inputs, Template
from meshwit.workspace.entries import EntryKind, PathEntry, StoredContent
from tests.programs.hosts import Shell

pytestmark = pytest.mark.skipif(os.name != "posix" or not shutil.which("bash"), reason="needs bash")


class Runs:
    def __init__(self, tmp_path):
        self.shell, self.store = Shell(tmp_path / "work"), BlobStore(tmp_path / "blobs")
        self.folder = CallerFolder(self.shell.folder, self.store, os.environ)
        self.host = RunHost("here", self.store, tmp_path, True, {})

    def start(self, command, is_last_try=True, **options):
        prepared = self.folder.prepare(command, (), CommandOptions(**options), is_last_try=is_last_try)
        packed = execute(prepared.packed, self.host)[1]
        return lambda: self.folder.finish(prepared, packed, "2")

    def output(self, command, **options):
        return self.start(command, **options)()[0].stdout.decode()


@pytest.fixture
def runs(tmp_path, monkeypatch):
    monkeypatch.setattr("meshwit.programs.execution._workspace._workspace", None)
    return Runs(tmp_path)


def test_a_run_sees_small_named_and_included_files(runs):
    runs.shell("mkdir d; touch small d/small .env skipped; echo 'skip*' > .meshwitignore; truncate -s 2M a.msh b c")
    listing = "find -type f | sort | xargs"
    assert runs.output(listing) == "./d/small ./small\n"
    assert runs.output(f"{listing}; : --job=a skipped", include=["c"]) == "./a.msh ./c ./d/small ./skipped ./small\n"
    assert runs.output(listing) == "./d/small ./small\n"


def test_many_inputs_do_not_displace_a_script(runs):
    runs.shell("seq -f %g.txt 2500 | xargs touch; echo found > z.conf")
    assert runs.output("cat $(echo Z.CONF | tr A-Z a-z) 2500.txt && find -type f | wc -l").split() == ["found", "2"]
    assert runs.folder.unlisted == 1500
    served = ServedFolder(runs.shell.folder, runs.store, {})
    assert "only a part" in served.answer(Describe(command=b"ls")).refusal
    assert b"999.txt" in served.answer(Describe(command=b"cat 999.txt")).entries


def test_a_file_that_was_not_sent_is_reported_and_never_lost(runs):
    runs.shell("truncate -s 2M big")
    hidden, before = "$(echo BIG | tr A-Z a-z)", runs.shell.files()
    assert "not sent" in runs.start(f"touch new; rm {hidden}")()[0].error
    assert runs.shell.files() == before
    assert "saved as big.conflict-2" in runs.start(f"echo x >> {hidden}")()[1][0].message
    assert runs.shell.files() == before | {"big.conflict-2": b"x\n"}
    if not os.statvfs(runs.shell.folder).f_flag & getattr(os, "ST_NOATIME", -1):
        assert runs.start(f"cat {hidden}")()[0].missed == [b"big"]


def test_conflicts_lose_nothing(runs):
    runs.shell("echo old | tee edited deleted log")
    first = runs.start("echo 1 > both.txt; echo = > same; echo 1 >> log")
    second = runs.start("echo 2 > both.txt; echo = > same; echo 2 >> log; echo run > edited; rm deleted")
    runs.shell("echo by the user | tee edited deleted")
    assert not first()[1] and len(second()[1]) == 3
    assert runs.shell.files() == {
        "both.txt": b"1\n", "both.conflict-2.txt": b"2\n", "same": b"=\n", "log": b"old\n1\n2\n",
        "edited": b"by the user\n", "edited.conflict-2": b"run\n", "deleted": b"by the user\n",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("end", "options"), [("false", {"is_last_try": False}), ("kill -9 $$", {}), ("sleep 60", {"timeout_s": 0.2})]
)
def test_an_unfinished_or_retried_run_changes_nothing(runs, end, options):
    runs.shell("echo old > a")
    assert runs.start(f"echo half > a; touch b; {end}", **options)()[0].failure
    assert runs.shell.files() == {"a": b"old\n"}
    assert runs.output("ls; cat a") == "a\nold\n"


FILE = PathEntry(EntryKind.FILE, b"x")


@pytest.mark.parametrize(
    "changes",
    [
        {b"../outside": FILE},
        {b"exit/outside": FILE},
        {b".git/hook": FILE},
        {b"l": PathEntry(EntryKind.LINK, b"../outside")},
        {b"l": PathEntry(EntryKind.LINK, b"."), b"m": PathEntry(EntryKind.LINK, b"l/..")},
        {b"l": PathEntry(EntryKind.LINK, b".git"), b"l/hook": FILE},
        {b"z": PathEntry(EntryKind.FILE, StoredContent("..work/a", 4))},
        {b"new/z": PathEntry(EntryKind.FILE, StoredContent("0" * 64, 1))},
    ],
)
def test_returned_files_stay_in_the_folder_and_come_whole(runs, tmp_path, changes):
    runs.shell("echo old | tee a b; mkdir .git ../other; ln -s ../other exit")
    before, reply = runs.shell.files(), RunReply(changes={b"a": FILE, b"b": PathEntry(EntryKind.ABSENT)} | changes)
    prepared = runs.folder.prepare("true", (), CommandOptions())
    assert "not applied" in runs.folder.finish(prepared, pack(reply, (), runs.store), "1")[0].error
    assert runs.shell.files() == before and not list(tmp_path.rglob("outside"))


@pytest.mark.parametrize(
    ("command", "in_place"),
    [
        ("cat ../x", True), ("cc -I/usr/include", True), ("cp a $HOME/x", True), ("x > ~/y", True), ("./s.sh", True),
        ("cat exit/x", True), ("sed /x/d 2>/dev/null", False), ("cd d && ../x", False), ("echo $((4 / 2))", False),
    ],
)  # fmt: skip
def test_paths_outside_the_folder_keep_a_run_at_home(runs, command, in_place):
    runs.shell("ln -s .. exit; echo 'cat ../x' > s.sh")
    assert runs.folder.prepare(command, (), CommandOptions()).in_place == in_place


def test_values_are_never_interpreted(runs):
    template = Template("""printf '<%s>' {} "a {}" 'b {}' $'c {}' "$(printf '%s.' {} "{}")" """)

    @settings(max_examples=40)
    @given(st.text("a $`'\"\\\n;(){}#*!&é"))
    def check(value):
        expected = f"<{value}><a {value}><b {value}><c {value}><{value}.{value}.>"
        assert runs.output(template.command(Inputs([value]))) == expected

    check()


@pytest.mark.parametrize(
    "command",
    [
        "echo $(({} + 1))",
        "echo `cat {}`",
        "cat <<E\n{}\nE",
        "x # {}",
        "echo \\{}",
        "x >& {}.log",
        "[[ {} -gt 1 ]]",
        'echo "$(case a in a) echo {};; esac)"',
    ],
)
def test_a_value_is_refused_where_quotes_do_not_protect_it(command):
    assert "12" in Template(command).command(Inputs(["12"]))
    with pytest.raises(ValueError, match="cannot be quoted safely"):
        Template(command).command(Inputs(["a[`a`]"]))


def test_a_rewritten_file_that_grew_is_not_appended_to(runs):
    runs.shell("seq 1 > list")
    for finish in [runs.start("seq 3 > list") for _ in range(2)]:
        finish()
    assert runs.shell.files() == {"list": b"1\n2\n3\n"}


def test_runs_append_to_a_large_file_that_they_copy_from_the_folder(runs):
    runs.shell("seq 300000 > big")
    runs.folder = CallerFolder(runs.shell.folder, runs.store, os.environ, local=True)
    other = runs.folder.prepare("echo b | tee -a big", (), CommandOptions())
    runs.start("echo a | tee -a big")()
    assert not runs.folder.finish(other, execute(other.packed, runs.host)[1], "2")[1]
    runs.shell("(seq 300000; echo a; echo b) | cmp - big")
