"""What a run sees of the folder, and what becomes of its changes. Both ends are in this process."""

import contextlib
import os
import shutil
import threading

import psutil
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from meshwit.files.blob_store import BlobStore
from meshwit.programs.execution import execute
from meshwit.programs.messages import RunReply, pack
from meshwit.programs.run_host import RunHost
from meshwit.programs.run_preparation import CallerFolder, CommandOptions
from meshwit.programs.settlement import Settlement
from meshwit.programs.templates import Inputs, Template
from meshwit.pycall.served_folder import Describe, ServedFolder
from meshwit.workspace.commits.rerun_placement import RunCourse, RunPlace
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import EntryKind, PathEntry, StoredContent
from meshwit.workspace.folder_listing import Audience
from tests.programs.hosts import Shell

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(os.name != "posix" or not shutil.which("bash"), reason="needs bash"),
]


class Runs:
    """A caller, and another person's device."""

    def __init__(self, tmp_path):
        self.shell, self.store = Shell(tmp_path / "work"), BlobStore(tmp_path / "blobs")
        self.folder = CallerFolder(self.shell.folder, self.store, os.environ)
        self.settlement = Settlement(self.folder, "job")
        self.host = RunHost("other", self.store, tmp_path, False, {})

    def start(self, command, **options):
        prepared = self.folder.prepare(command, (), CommandOptions(**options))
        packed = execute(prepared.packed, self.host)[1]
        return lambda: self.settlement.settle(prepared, packed, "2")

    def output(self, command, **options):
        return self.start(command, **options)().reply.stdout.decode()


@pytest.fixture
def runs(tmp_path, monkeypatch):
    monkeypatch.setattr("meshwit.programs.execution._workspace._workspace", None)
    return Runs(tmp_path)


def test_a_run_gets_small_named_and_included_files(runs):
    runs.shell("mkdir d; touch small d/small .env skipped; echo 'skip*' > .meshwitignore; truncate -s 2M a.msh b c")
    assert sorted(runs.folder.list_sent("true", (), CommandOptions())[0]) == ["d/small", "small"]
    sent = runs.folder.list_sent(": --job=a skipped", (), CommandOptions(include=["c"]))[0]
    assert sorted(sent) == ["a.msh", "c", "d/small", "skipped", "small"]


def test_other_people_learn_no_more_than_names(runs):
    runs.shell(
        "mkdir .git; echo x | tee .git/secret-name ../beside ignored; echo ignored > .meshwitignore; seq 400000 >b"
    )
    prepared = runs.folder.prepare("true", (), CommandOptions())
    sent = prepared.packed[0] + b"".join(blob.read() for blob in prepared.packed[1])
    assert [word for word in (b"secret-name", b"beside", b"ignored", b"work", b"400000") if word in sent] == []
    assert prepared.seen[b"b"].size == 1
    assert runs.start("cat $(echo B | tr A-Z a-z)")().place is RunPlace.HOME  # not sent because a device asks for it


def test_many_inputs_do_not_displace_a_script(runs):
    runs.shell("seq -f %g.txt 2500 | xargs touch; echo found > z.conf")
    assert runs.output("cat $(echo Z.CONF | tr A-Z a-z) 2500.txt") == "found\n"
    assert runs.folder.list_withheld()[1] == 2500
    served = ServedFolder(runs.shell.folder, runs.store, {})
    assert "only a part" in served.answer(Describe(command=b"ls")).refusal
    assert b"999.txt" in served.answer(Describe(command=b"cat 999.txt")).entries


@pytest.mark.parametrize("use", ["rm", "cat", "echo x >>", "echo x >", "mv -t d"])
def test_a_run_that_uses_an_unsent_file_changes_nothing(runs, use):
    runs.shell("truncate -s 2M big; mkdir d")
    before = runs.shell.files()
    assert runs.start(f"touch new; {use} $(echo BIG | tr A-Z a-z); true")().cause == "used big, which was not sent"
    assert runs.shell.files() == before


@pytest.mark.parametrize("has_leases", [True, False])
def test_folder_search_is_a_miss_but_listing_is_not(runs, monkeypatch, has_leases):
    if not has_leases:
        monkeypatch.setattr("fcntl.F_SETLEASE", -1, raising=False)  # the kernel refuses it, as in a sandbox
    runs.host = runs.host._replace(is_own=False)
    runs.shell("seq 400000 > big; echo 7 > small")
    if not Workspace(runs.host.scratch, runs.store).recording.files:
        pytest.skip("needs access times")
    assert runs.output("find -type f | sort") == "./big\n./small\n"
    assert runs.start("grep -rlx 7; true")().cause == "used big, which was not sent"


def test_conflicts_lose_nothing(runs):
    runs.shell("echo old | tee edited deleted log")
    first = runs.start("echo 1 > both.txt; echo = > same; echo 1 >> log")
    second = runs.start("echo 2 > both.txt; echo = > same; echo 2 >> log; echo run > edited")
    third = runs.start("mv deleted deleted.old")
    runs.shell("echo by the user | tee edited deleted")
    assert not first().warnings and len(second().warnings) == 2 and third().place is RunPlace.ALONE
    assert runs.shell.files() == {
        "both.txt": b"1\n",
        "both.conflict-2.txt": b"2\n",
        "same": b"=\n",
        "log": b"old\n1\n2\n",
        "edited": b"by the user\n",
        "edited.conflict-2": b"run\n",
        "deleted": b"by the user\n",
    }


class LateTimer(threading.Timer):
    """Starts to count only when the command has come to its `sleep 61`, however long that takes."""

    def run(self):
        while not self.finished.wait(0.01):
            for child in psutil.Process().children(recursive=True):
                with contextlib.suppress(psutil.Error):
                    if child.cmdline() == ["sleep", "61"]:
                        return super().run()
        return None


@pytest.mark.parametrize(("end", "options"), [("kill -9 $$", {}), ("sleep 61", {"timeout_s": 0.1})])
def test_an_unfinished_run_only_adds_files(runs, monkeypatch, end, options):
    monkeypatch.setattr(threading, "Timer", LateTimer)
    runs.shell("echo old | tee a c log")
    runs.settlement.policy.has_home = False
    assert runs.start(f"echo half > a; touch b; rm c; echo new >> log; {end}", **options)().reply.failure
    assert runs.shell.files() == {
        "a": b"old\n",
        "a.conflict-2": b"half\n",
        "b": b"",
        "c": b"old\n",
        "log": b"old\nnew\n",
    }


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
        {b"z": PathEntry(EntryKind.FILE, None, source=b"../other/secret")},
        {b"z": PathEntry(EntryKind.FILE, None, source=b".git/config"), b".git/config": PathEntry(EntryKind.ABSENT)},
        {b".git/config": PathEntry(EntryKind.APPENDED, b"x")},
        {b"new/z": PathEntry(EntryKind.FILE, StoredContent("0" * 64, 1))},
    ],
)
def test_returned_files_stay_in_the_folder_and_come_whole(runs, tmp_path, changes):
    runs.shell("echo old | tee a b; mkdir .git ../other; touch .git/config ../other/secret; ln -s ../other exit")
    before, reply = runs.shell.files(), RunReply(changes={b"a": FILE, b"b": PathEntry(EntryKind.ABSENT)} | changes)
    prepared = runs.folder.prepare("true", (), CommandOptions())
    runs.settlement.policy.has_home = False
    outcome = runs.settlement.settle(prepared, pack(reply, (), runs.store), "1")
    assert isinstance(outcome, RunCourse) or outcome.reply.error
    assert runs.shell.files() == before and not list(tmp_path.rglob("outside"))


@pytest.mark.parametrize(
    ("command", "is_private"),
    [
        ("cat ../x", True),
        ("cc -I/usr/include", True),
        ("cp a $HOME/x", True),
        ("x > ~/y", True),
        ("./s.sh", True),
        ("cat exit/x", True),
        ("sed /x/d 2>/dev/null", False),
        ("cd d && ../x", False),
        ("echo $((4 / 2))", False),
    ],
)
def test_paths_outside_the_folder_keep_a_run_from_other_people(runs, command, is_private):
    runs.shell("ln -s .. exit; echo 'cat ../x' > s.sh")
    assert runs.folder.prepare(command, (), CommandOptions(), audience=Audience.OTHERS).is_pinned == is_private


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


def test_runs_append_to_large_copied_file(runs):
    runs.shell("seq 300000 > big")
    runs.folder.audience, runs.host = Audience.HOME, runs.host._replace(is_home=True)
    for finish in [runs.start(f"echo {line} >> big") for line in "ab"]:
        assert not finish().warnings
    runs.shell("(seq 300000; echo a; echo b) | cmp - big")


@pytest.mark.parametrize("was_signalled", [False, True])
def test_a_failure_after_the_callers_signal_is_not_checked_at_home(runs, was_signalled):
    prepared = runs.folder.prepare("train", (), CommandOptions())
    reply = RunReply(exit_code=1, stdout=b"epoch 3\n", was_signalled=was_signalled)
    outcome = runs.settlement.settle(prepared, pack(reply, (), runs.store), "1")
    assert isinstance(outcome, RunCourse) != was_signalled
