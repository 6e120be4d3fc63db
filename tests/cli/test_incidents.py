"""After a job people read what its results lack, whatever they watched."""

import json

import msgspec
import pytest

from meshwit import events
from meshwit.cli.output.incidents import Incidents
from meshwit.cli.output.plain_progress import PlainProgress
from meshwit.cli.output.watching import QuietWatcher
from meshwit.lang.control import Failure
from meshwit.peer.protocol.package_versions import describe_mismatch
from meshwit.reporting.incidents import SHOWN_MAX

SKIPS = """
Job:Main()
{
    ProcessingOptions:skip = ProcessingOptions(OnError: "Skip");
    Array:hashes = Grid.ForEach(name in ["here.txt", "gone.txt"], skip) => Files.Hash(name);
    Array:lengths = Grid.ForEach(name in ["here.txt", "lost.txt"], skip)
        => Text.Length(Files.ReadText(name));
    Return(lengths);
}
"""


def failed(item: int, peer: str = "den", *, retried: bool = False) -> events.ItemFailed:
    failure = Failure("no licence", activity="Lab.Do", item=item, item_text=f"{item}.png", peer=peer)
    return events.ItemFailed(at=0.0, failure=failure, retried=retried)


def incidents(*reported: events.JobEvent) -> Incidents:
    noted = Incidents(QuietWatcher())
    for event in reported:
        noted(event)
    return noted


def test_no_incidents_no_output():
    assert [*incidents().missing(None), *incidents().lines()] == []


def test_skipped_items_are_counted_and_the_first_are_named():
    lines = list(incidents(*map(failed, range(SHOWN_MAX + 3))).missing(None))
    assert lines[0] == f"{SHOWN_MAX + 3} items failed and were skipped:"
    assert lines[1] == f"  {', '.join(f'item {item} ({item}.png) on den' for item in range(SHOWN_MAX))}: no licence"
    assert lines[-1] == "  and 3 more: --json lists them"


def test_fatal_item_is_reported_once():
    event = failed(4)
    assert list(incidents(event).missing(event.failure)) == []


REWRITES = """
Job:Main()
{
    ForEach(path in ["a/IMG.jpg", "b/IMG.jpg", "b/other.jpg"])
    {
        Files.WriteText("small/" + Files.Name(path), path);
    }
    Files.WriteText("small/other.jpg", "on purpose: " + Files.ReadText("small/other.jpg"));
}
"""


@pytest.mark.processes
def test_overwritten_files_are_listed(cli, script, tmp_path):
    ended = cli("run", script(REWRITES), "--here", "--root", ".")
    assert ended.returncode == 0
    assert "1 file was written more than once, and has the content written last" in ended.stderr
    assert "write it once:\n  small/IMG.jpg: 2 times" in ended.stderr
    assert (tmp_path / "small" / "IMG.jpg").read_text() == "b/IMG.jpg"
    assert json.loads(cli("run", script(REWRITES), "--here", "--root", ".", "--json").stdout)["rewritten"] == {
        "small/IMG.jpg": 2
    }


@pytest.mark.processes
@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("loop", "path", "left"),
    [
        ("ForEach", '"picks/" + x + ".txt"', "picks/{}.txt"),
        ("Grid.ForEach", '"picks/" + x + ".txt"', "picks/{}.txt"),
        ("ForEach", '"picks/[a]/" + x + "/web.txt"', "picks/[a]/{}/web.txt"),
        ("ForEach", 'Text.Format("page{0}.txt", x)', "page{}.txt"),
    ],
)
def test_stale_result_files_are_reported(cli, script, tmp_path, loop, path, left):
    text = f"""Job:Main(Int:count) {{
        Files.WriteText("picks/all.txt", "");
        {loop}(x in Int.Range(0, count)) => Files.WriteText({path}, "");
    }}"""
    run = "run", script(text), "--here", "--root", ".", "--count"
    cli(*run, "3")
    for other in ("picks/notes.md", "picks/0.own1.txt", "notes.txt"):
        (tmp_path / other).touch()
    assert "has not written" not in cli(*run, "3").stderr
    ended = cli(*run, "1", "--json")
    assert json.loads(ended.stdout)["older_files"] == [left.format(1), left.format(2)]
    assert f"2 files that this run has not written:\n  {left.format(1)}\n" in ended.stderr
    assert json.loads(cli(*run, "0", "--json").stdout)["older_files"] == [left.format(x) for x in range(3)]


def test_retries_are_summarized_by_device():
    noted = incidents(failed(1, retried=True), failed(2, retried=True), failed(3, "attic", retried=True))
    assert list(noted.lines()) == [
        "retried after 2 failures on den: no licence",
        "  item 1 (1.png), item 2 (2.png)",
        "retried after 1 failure on attic: no licence",
        "  item 3 (3.png)",
    ]


@pytest.mark.parametrize("ending", [failed(2), events.JobFailed(at=0.0, failure=failed(2).failure)])
def test_retries_do_not_repeat_the_cause_of_a_final_failure(ending):
    other = events.ItemFailed(at=0.0, failure=Failure("no memory", activity="Lab.Do", item=3), retried=True)
    noted = incidents(failed(1, retried=True), failed(2, retried=True), other, ending)
    assert list(noted.lines()) == ["retried after 1 failure: no memory", "  item 3"]


def test_faulty_device_is_named():
    reason = "fails items that other devices finish (no licence); it is tried again in 30 s"
    event = events.PeersLeftOut(at=0.0, activity="Lab.Do", peers={"den": reason, "attic": "the step uses 1 peer"})
    assert list(incidents(event).lines()) == [f"den was left out of Lab.Do: it {reason}"]


def test_version_mismatch_has_upgrade_hint():
    reason = describe_mismatch({"lab": "1.4"}, {"lab": "1.2"})
    event = events.PeersLeftOut(at=0.0, activity="Lab.Do", peers={"den": reason})
    assert list(incidents(event).lines()) == [
        "den was left out of Lab.Do: it has lab 1.4, the job wants 1.2",
        "to use all of your devices, put one version on them: meshwit install PACKAGE",
    ]


def test_excluded_device_is_reported_once(capsys):
    event = events.PeersLeftOut(at=0.0, activity="Lab.Do", peers={"attic": "has no controller Lab"})
    noted = Incidents(PlainProgress(), names_left_out=True)
    noted(event)
    noted(event)
    assert capsys.readouterr().err == "Lab.Do without attic: has no controller Lab\n"


@pytest.mark.processes
@pytest.mark.sample(1)
@pytest.mark.parametrize("how", ["", "--quiet", "--json"])
def test_missing_files_are_named_though_the_script_skips_them(cli, script, tmp_path, how):
    (tmp_path / "here.txt").write_text("here")
    done = cli("run", script(SKIPS), "--here", *filter(None, [how]))
    assert done.returncode == 0, done.stderr
    if how == "--json":
        skipped = json.loads(done.stdout)["skipped"]
        assert [(each["item"], each["item_text"]) for each in skipped] == [(1, "gone.txt"), (1, "lost.txt")]
    else:
        assert "2 items failed and were skipped:" in done.stderr
        assert "gone.txt" in done.stderr and "lost.txt" in done.stderr


def test_events_repeated_after_takeover_count_once():
    first = msgspec.structs.replace(failed(1), number=(1 << 32) + 7)
    again = msgspec.structs.replace(failed(1), number=(2 << 32) + 1, repeated=True)
    assert incidents(first, again).skipped_count == 1
    assert incidents(again).skipped_count == 1


CUTS = """
Job:Main()
{
    MapCollection:rows = Table.Parse("a,b\\n5,2\\n7,2\\n");
    Array:cut = ForEach(row in rows) => row.a / row.b;
    Array:far = Grid.ForEach(row in rows) => Half(row);
}
Job:Half(Map:row) { Return(row.a / row.b); }
"""


@pytest.mark.processes
def test_value_warnings_show_their_line(cli, script):
    help = "write `Double(…) / …` to keep it, or `Int(… / …)` to drop it"
    found = "integer division drops the fraction: 5 / 2 is 2"
    ended = cli("run", script(CUTS), "--here")
    assert f"\nline 5: {found}: {help}\n" in ended.stderr
    assert f"line 8: {found}: {help}\n" in ended.stderr, "a worker process tells it as what it prints"
    (warning,) = json.loads(cli("run", script(CUTS), "--here", "--json").stdout)["warnings"]
    assert (warning["code"], warning["line"], warning["message"], warning["help"]) == ("WIT905", 5, found, help)


@pytest.mark.processes
@pytest.mark.parametrize(("look", "is_named"), [("Files.ReadText", False), ("Files.Hash", True)])
def test_read_modify_write_is_not_an_overwrite(cli, script, tmp_path, look, is_named):
    (tmp_path / "log.txt").write_text("")
    text = f'Job:Main() {{ Loop(3) {{ Files.WriteText("log.txt", {look}("log.txt") + "x"); }} }}'
    ended = cli("run", script(text), "--here", "--root", ".")
    assert ended.returncode == 0 and ("more than once" in ended.stderr) is is_named


@pytest.mark.processes
@pytest.mark.parametrize("loop", ["ForEach", "Grid.ForEach"])
def test_files_that_two_loops_write_are_named(cli, script, loop):
    one = f'{loop}(x in NUMBERS) => Files.WriteText(x + ".txt", "");'
    text = f"Job:Main() {{ {one.replace('NUMBERS', '[1, 2]')} {one.replace('NUMBERS', '[2, 3]')} }}"
    assert json.loads(cli("run", script(text), "--here", "--root", ".", "--json").stdout)["rewritten"] == {"2.txt": 2}


def test_same_item_number_in_different_steps():
    ending = Failure("no such file", activity="Files.Hash", item=1, item_text="lost.txt")
    assert "  item 1 (1.png) on den: no licence" in incidents(failed(1)).missing(ending)


def test_retries_and_unmet_requirements_are_listed():
    away = {"attic": "has no controller Lab", "mac": "the step uses at most 1 peers"}
    noted = incidents(failed(3, retried=True), failed(7, retried=True), events.PeersLeftOut("Lab.Do", away, at=0.0))
    assert list(noted.lines())[1:] == [
        "  item 3 (3.png), item 7 (7.png)",
        "attic was left out of Lab.Do: it has no controller Lab",
    ]
    [retried] = noted.json()["retried"]
    assert (retried["peer"], [each["item_text"] for each in retried["items"]]) == ("den", ["3.png", "7.png"])
    assert {each["peer"]: each["reason"] for each in noted.json()["left_out"]} == away


def test_per_folder_file_counts_are_accepted():
    assert incidents(events.FoldersFilled(at=0, counts={"web": {".jpg": 2, "": 1}})).filled == {"web/*.jpg": 2}


def test_skip_counts_once_per_iteration_across_leaders():
    reported = [msgspec.structs.replace(failed(1), number=(epoch << 32) + 1) for epoch in (1, 2, 2, 3)]
    assert [incidents(*reported[:count]).skipped_count for count in (1, 2, 3, 4)] == [1, 1, 2, 2]


@pytest.mark.processes
def test_inputs_beside_log_are_not_stale_results(cli, script):
    make = 'Job:Main() { ForEach(x in [1, 2]) => Files.WriteText("p/" + x + ".txt", ""); }'
    edit = """Job:Main() {
        Files.WriteText("p/log.txt", "");
        ForEach(path in ["p/1.txt"]) { Files.WriteText(path, Files.ReadText(path) + "!"); }
    }"""
    for text in (make, edit):
        assert json.loads(cli("run", script(text), "--here", "--root", ".", "--json").stdout)["older_files"] == []


@pytest.mark.processes
def test_stale_files_are_reported_if_script_reads_results(cli, script):
    text = """Job:Main(Int:count) {
        ForEach(x in Int.Range(0, count)) => Files.WriteText("web/" + x + ".txt", "");
        Return(ForEach(path in Files.Glob("web/*.txt")) => Files.ReadText(path));
    }"""
    run = "run", script(text), "--here", "--root", ".", "--json", "--count"
    assert [json.loads(cli(*run, count).stdout)["older_files"] for count in "32"] == [[], ["web/2.txt"]]


@pytest.mark.processes
@pytest.mark.parametrize("step", ["Grid.ForEach(i in [1, 0])", "Grid.Sum(i in [1, 0], ProcessingOptions(Retries: 1))"])
def test_handled_failure_is_not_skipped_and_leaves_no_folder(cli, script, tmp_path, step):
    text = f'Job:Main() {{ Try {{ Return({step} => Int(2 / i)); }} Catch {{ Trace("handled"); }} }}'
    done = cli("run", script(text), "--here", "--workers", "1", "--json")
    report = json.loads(done.stdout)
    assert (report["state"], report["trace"], report["skipped"], report["partial"]) == (
        "completed",
        ["handled"],
        [],
        {},
    )
    assert "skipped" not in done.stderr and not list(tmp_path.rglob("*.partial"))


def test_only_the_failure_that_ends_the_job_is_listed():
    handled, fatal = (msgspec.structs.replace(failed(item), ends_step=True) for item in (1, 2))
    noted = incidents(handled, failed(3), fatal, events.JobFailed(at=0.0, failure=fatal.failure))
    assert [each["item"] for each in noted.json()["skipped"]] == [3, 2]
