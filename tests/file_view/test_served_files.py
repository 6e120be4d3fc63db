"""Which devices get the caller's files, and which files they never get."""

import asyncio
import os
import subprocess
import sys

import msgspec
import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.lang.runtime.item_calls import item_call
from meshwit.peer.protocol.folders import ViewRequest
from meshwit.peer.protocol.stream_needs import StreamNeeds
from meshwit.programs.messages import RunReply, pack
from meshwit.programs.run_preparation import CallerFolder, CommandOptions
from meshwit.programs.settlement import Settlement
from meshwit.pycall.caller_context import CallerContext
from meshwit.workspace.entries import EntryKind, PathEntry
from meshwit.workspace.file_view.availability import CallerView, ViewTerms
from meshwit.workspace.file_view.queries import (
    PRIVATE_LINK,
    CommitChanges,
    DescribeCaller,
    ExaminePaths,
    FileBlocks,
    ListNames,
    ReadBlocks,
    ViewAnswer,
    ViewFaultError,
)
from meshwit.workspace.observations import TaskObservations
from tests.mesh.attack_harness import founded, joined, loopback, run, until  # noqa: F401

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="views need Linux")
if sys.platform == "linux":
    from meshwit.workspace.file_view.caller_files import CallerFiles
    from meshwit.workspace.file_view.exports import ExportedFiles
    from meshwit.workspace.file_view.prefetch import PrefetchAdvisor


def ask_for(file, status_of=None):
    return ReadBlocks(FileBlocks(os.fsencode(file), CallerFiles().status(os.fsencode(status_of or file)), [0]))


def test_attack_private_files_are_not_served(tmp_path):
    home, work = tmp_path / "home", tmp_path / "home" / "work"
    private = [
        home / name
        for name in (".ssh/id", ".netrc", "dotfiles/key", "vault/aws/config", "mesh/key", "models/token", "work/x/y")
    ]
    private.append(home / "disk/.meshwit-undo/job/kept")
    for file in (*private, work / "public"):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("secret" if file in private else "public")
    (work / ".meshwitignore").write_text("x/\n/y\n")
    for link, target in {
        ".ssh/linked": "dotfiles/key",
        ".aws": "vault/aws",
        "work/door": ".ssh",
        "work/key": ".netrc",
    }.items():
        (home / link).symlink_to(home / target)
    files = ExportedFiles(os.fsencode(work), {"HOME": str(home), "HF_HOME": str(home / "models")}, [home / "mesh"])
    detours = [ask_for(work / "door/id"), ask_for(work / "key", private[1]), ask_for(f"{work}/../.netrc")]
    detours += [ask_for(f"{home}//.netrc"), ask_for("/proc/self/environ"), ask_for(f"/proc/{os.getpid()}/environ")]
    listings = [ListNames(os.fsencode(folder)) for folder in (home / ".ssh", work / "door", work / "x")]
    for query in (*map(ask_for, private), *detours, *listings):
        with pytest.raises(ViewFaultError):
            files.answer(query)
    for folder in (home / ".ssh", work / "door"):
        assert not files.answer(ExaminePaths([], os.fsencode(folder), 100)).statuses
    (work / "y").symlink_to(home / "elsewhere")
    assert list(files.answer(ExaminePaths([os.fsencode(work / "y")])).statuses.values()) == [PRIVATE_LINK]
    assert files.answer(ask_for(work / "public")).data == b"public"


@pytest.mark.long
def test_a_run_that_needs_a_private_file_runs_at_home(both, desk, gates):
    both("mkdir -p ~/.ssh; echo very-secret > ~/.ssh/id; echo hidden > ignored; echo ignored > .meshwitignore")
    for path in ("~/.ssh/id", "ignored", "$(find ~/.config/meshwit -name '*key*' -type f | head -1)"):
        done = both(f'p={path}; each "{gates.add(both)} cat $p 2>/dev/null | cksum; : {{}}" ::: $(seq 8)')
        assert done.stdout == both(f"cksum < {path}").stdout * 8 and "needed a private file" in both.explain()
    assert not [
        file for file in desk.devices[1].folder.rglob("*") if file.is_file() and b"very-secret" in file.read_bytes()
    ]


@pytest.mark.processes
def test_attack_access_by_other_owner_or_after_job(loopback, monkeypatch):  # noqa: F811
    monkeypatch.setenv("XDG_CONFIG_HOME", str(loopback / "config"))
    (other_key := loopback / "config/meshwit/machines/attic/key.pem").parent.mkdir(parents=True)
    other_key.write_text("secret")
    (file := loopback / "file").write_text("content")

    async def main():
        async with founded(loopback) as ada, joined(loopback, "bob", ada) as bob:
            answers, engine, services = asyncio.Queue(), ada.parts.jobs.engine, bob.parts.jobs.engine.services
            services.router.on_view_message = lambda _peer, _message, buffers: answers.put_nowait(b"".join(buffers))

            async def ask(query):
                request = ViewRequest(job.leader.explanations[1].number, 0, None)
                services.say(ada.id, request, [msgspec.msgpack.encode(query)])
                answer = msgspec.msgpack.decode(await answers.get(), type=ViewAnswer)
                return [] if answer.fault else [answer.data or answer.caller]

            def open_job(view, process=0):
                task = item_call(engine.registry.offer, "Program.Execute")
                calling = CallerContext("tenant", view=view, process=process)
                opened = engine.open_stream(task, lambda _: None, needs=StreamNeeds(), calling=calling)
                engine.leader_service.append(opened, [None])  # a step begins with its first item
                return opened

            job = open_job(CallerView(ViewTerms("any"), os.fsencode(loopback)))
            assert await ask(ask_for(file)) == await ask(DescribeCaller()) == []
            await ada.peer.mine("bob", False)
            await bob.peer.mine("ada", False)
            await until(lambda: ada.parts.is_own(bob.id), "they have one owner")
            assert await ask(ask_for(file)) == [b"content"]
            assert await ask(ask_for(next(ada.home.rglob("*key*")))) == []
            assert await ask(ask_for(other_key)) == []
            engine.leader_service.append(job, [], last=True)
            await job.ended.wait()
            assert await ask(ask_for(file)) == []
            with subprocess.Popen([sys.executable, "-c", "open(0).read()"], stdin=subprocess.PIPE) as caller:
                job = open_job(CallerView(ViewTerms("any"), os.fsencode(loopback)), caller.pid)
                engine.leader_service._callers.note_worker(job, job.leader.explanations[1].number, bob.id)
                engine.leader_service.cancel(job)
                assert await ask(ask_for(file)) == [b"content"]
                assert await ask(ask_for(other_key)) == await ask(CommitChanges({}, TaskObservations(), 0)) == []
            step = job.leader.explanations[1].number
            await until(lambda: not engine.leader_service.job_for_reading(step, bob.id), "the caller's end is seen")
            assert await ask(ask_for(file)) == []
            job = open_job(None)
            assert await ask(ask_for(file)) == []

    run(main)


def test_attack_another_persons_device_cannot_claim_a_view(tmp_path):
    (work := tmp_path / "work").mkdir()
    folder = CallerFolder(work, store := BlobStore(tmp_path / "blobs"), os.environ)
    folder.view = ViewTerms("any")
    prepared = folder.prepare("true", (), CommandOptions())
    assert os.fsencode(tmp_path) not in prepared.packed[0]
    planted = {os.fsencode(tmp_path / "planted"): PathEntry(EntryKind.FILE, b"x")}
    for reply in (RunReply(changes=planted, observations=TaskObservations(), proof="guess"), RunReply(changes=planted)):
        course = Settlement(folder, "job").settle(prepared, pack(reply, (), store), "1")
        assert course.cause and not (tmp_path / "planted").exists()


def test_shared_reads_are_offered_once_per_device(tmp_path):
    for name in ("model", "first", "second", ".netrc"):
        (tmp_path / name).write_text(name)
    advisor = PrefetchAdvisor(ExportedFiles(os.fsencode(tmp_path), {"HOME": str(tmp_path)}, []), b"")
    for own in ("first", "second"):
        advisor.note_task([ask_for(tmp_path / name).file for name in ("model", ".netrc", own)])
    assert advisor.suggest_shared("den") == [ask_for(tmp_path / "model").file]
    assert advisor.suggest_shared("den") == []


def test_a_package_is_offered_as_far_as_the_caller_has_loaded_it(tmp_path):
    loaded = "used/__pycache__/a.pyc", "used/part/__pycache__/b.pyc", "used/secret/c.pyc", "other/__pycache__/d.pyc"
    site = tmp_path / "site-packages"
    for name in (*loaded, "used/tests/e.pyc"):
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        (site / name).write_text(name)
    advisor = PrefetchAdvisor(files := ExportedFiles(os.fsencode(tmp_path), {}, [site / "used/secret"]), b"")
    advisor.note_caller({os.fsencode(site / name): [] for name in loaded})
    folders, blocks = advisor.suggest_package("den", os.fsencode(site / "used"))
    assert blocks == [ask_for(site / name).file for name in loaded[:2]]
    statuses = files.add_folders(ViewAnswer(), folders).statuses
    assert {path for path in statuses if path.endswith(b".pyc")} == {file.path for file in blocks}
    assert advisor.suggest_package("den", os.fsencode(site / "used")) == (folders, [])


def test_a_bulk_read_leaves_out_private_and_changed_files(tmp_path):
    for name in (names := (".netrc", "changed", "plain")):
        (tmp_path / name).write_text(name)
    runs = [ask_for(tmp_path / name).file for name in names]
    (tmp_path / "changed").write_text("another version")
    files = ExportedFiles(os.fsencode(tmp_path), {"HOME": str(tmp_path)}, [])
    assert list(files.read_runs(runs)) == [(runs[2], b"plain")]
