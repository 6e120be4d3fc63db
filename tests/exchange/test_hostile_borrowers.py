"""What a borrower cannot do to a real lender, even one that lets its members run anything."""

import os
import pickle
import socket
import sys
from pathlib import Path

import msgspec
import pytest

import meshwit
from meshwit.codec import WireType
from meshwit.model.job_options import JobTicket
from meshwit.peer.blobs import messages as blob_messages
from meshwit.peer.exchange import job_routes
from meshwit.peer.protocol.chunking import Packer
from meshwit.peer.protocol.replication import LeaderQuery
from meshwit.peer.protocol.tasks import HandoverDone, OpenStep, SlotsGranted, StepRefused
from meshwit.peer.transport.frames import Channel
from tests.exchange.borrowers import ITEM, PROGRAMS, constant, invoke, lending_pair
from tests.exchange.meshes import contacts, find_lenders

pytestmark = pytest.mark.long


class Marker:
    pass


def test_attack_a_borrower_sends_pickles_and_hidden_calls(in_lab):
    async def test(lab):
        lender, borrower = await lending_pair(lab)
        claims = {"any_function": True, "ticket": JobTicket(lender.id)}
        for activity in ("Python.CallPickled", "Python.Call", "Program.Execute"):
            assert "does not lend" in (await borrower.run(invoke(activity), pickle.dumps(1), **claims)).why
        source = "Job:Hidden(Object:request) { Object:reply = Program.Execute(request); }"
        hidden = ["job", "Hidden", source, [ITEM], None, ["Math.Sin"], "Object"]
        assert "Program" in (await borrower.run(hidden, borrower.request("true"))).message
        hidden[2], hidden[5] = (
            'Job:Hidden(Int:side) { Image:made = Image.Color(side, side, "#FF0000"); }',
            ["Image.Width"],
        )
        assert "does not lend Image.Color" in (await borrower.run(hidden, 1)).message

        decoded = []
        for device in (lender, borrower.device):
            device.peer.parts.jobs.engine.codec.register(WireType("Marker", Marker, lambda _: 0, decoded.append))
        assert "Marker" in (await borrower.run(constant(Marker()))).message and not decoded
        for step, header in enumerate((b"", b"\x91" * 9999, msgspec.msgpack.encode({"task": 1, "captured": 2})), 100):
            borrower.send(OpenStep(step, "job", header))
            assert "what was sent" in (await borrower.outcome(step)).why

    in_lab(test)


@pytest.mark.parametrize("tier", ["bubblewrap", "landlock"])
@pytest.mark.main_path
def test_attack_a_borrower_opens_files_and_connections(in_lab, tmp_path, monkeypatch, tier):
    monkeypatch.setenv("MESHWIT_SANDBOX", tier)
    (secret := tmp_path / "secret").write_text("private")

    async def test(lab):
        _, borrower = await lending_pair(lab, tier, kinds=PROGRAMS)
        assert "leads the job" in (await borrower.run(invoke("Files.Read"), str(secret), roots=[str(tmp_path)])).why
        with socket.create_server(("127.0.0.1", 0)) as server:
            connect = f'import socket; print(1); socket.create_connection(("127.0.0.1", {server.getsockname()[1]}))'
            attempts = f"cat {secret}", f"rm {secret}", f"{sys.executable} -c '{connect}'"
            step = borrower.start(*(f"{each} || echo denied" for each in attempts), roots=[str(tmp_path)])
            assert [await borrower.output(step) for _ in attempts] == ["denied\n", "denied\n", "1\ndenied\n"]
        assert secret.exists()

    in_lab(test)


def test_attack_a_borrower_probes_blobs_and_names(in_lab):
    async def test(lab):
        lender, borrower = await lending_pair(lab)
        engine, route = lender.peer.parts.jobs.engine, borrower.routes.routes[borrower.lender]
        secret = engine.blobs.put(os.urandom(100))
        failure = await borrower.run(invoke("Text.Decode", constant(secret)), blobs=[])
        assert "not on this device" in failure.message and "<lender>" in failure.traceback
        seen = repr((failure, borrower.received, contacts(borrower.device).lenders[borrower.lender][1]))
        private = lender.name, socket.gethostname(), os.environ["HOME"], sys.prefix, str(Path(meshwit.__file__).parent)
        assert [each for each in private if f"{each}/" in seen or repr(each) in seen] == []

        heard, name = [], bytes.fromhex(secret.hash)
        contacts(borrower.device).on_frame(Channel.BLOB, lambda _, frame: heard.append(blob_messages.decode(frame)))
        for request in (blob_messages.AskBlob(name, 100), blob_messages.WantChunks(name, [0])):
            route.link.send(Channel.BLOB, blob_messages.encode(request))
        await lab.until(lambda: len(heard) == 2, "both are answered")
        assert {each.why for each in heard} == {blob_messages.Denial.ABSENT}
        borrower.open(constant(secret), 0, holders=[lender.id])
        await lab.until(lambda: blob_messages.AskBlob(name, 100) in heard, "it must send the blob itself")

    in_lab(test)


def test_attack_a_borrower_leaves_messages_unfinished(in_lab, monkeypatch):
    monkeypatch.setattr(job_routes, "UNFINISHED_BYTES_MAX", 1 << 20)

    async def test(lab):
        _, borrower = await lending_pair(lab)
        route = borrower.routes.routes[borrower.lender]
        route.link.send(Channel.JOB, *next(Packer().frames(OpenStep(1, "job", bytes(2 << 20)))))
        await lab.until(lambda: route not in borrower.routes.routes.values(), "the link ends")

    in_lab(test)


def test_attack_a_borrower_acts_as_a_member(in_lab):
    async def test(lab):
        lender, borrower = await lending_pair(lab)
        services = lender.peer.parts.jobs.engine.services
        await borrower.take(borrower.open(ITEM, job="of-the-mesh", epoch=99), SlotsGranted)
        assert not services.worker_service.host.jobs() and services.replicated.replication.term("of-the-mesh") is None
        for message in (LeaderQuery("job"), HandoverDone("job", 1), OpenStep(9, "job", b"", shared={0: ("../x", 1)})):
            await find_lenders(borrower.device, lender)
            (route := borrower.routes.routes[borrower.lender]).send(message)
            await lab.until(lambda old=route: old not in borrower.routes.routes.values(), "the link ends")

    in_lab(test)


@pytest.mark.long
def test_a_step_cannot_map_one_blob_hundreds_of_times(in_lab):
    async def test(lab):
        _, borrower = await lending_pair(lab)
        blob = borrower.engine.blobs.put(bytes(1 << 20))
        assert await borrower.run(ITEM, 7, shared={0: (blob.hash, blob.size)}) == 7
        assert isinstance(
            await borrower.run(ITEM, shared=dict.fromkeys(range(400), (blob.hash, blob.size))), StepRefused
        )

    in_lab(test)
