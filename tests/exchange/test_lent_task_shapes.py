"""Every shape of task that a real leader sends runs in a lender's sandbox."""

import pytest

from meshwit.peer.control.api import Submission
from meshwit.peer.protocol.tasks import AssignBatch, OpenStep
from tests.exchange.borrowers import lending_pair
from tests.exchange.meshes import member

SCRIPT = """
Job:Main() {
    IntCollection:large = Int.Range(0, 300000);
    IntCollection:picked = Grid.ForEach(x in [5, 6]) => large[x];
    IntCollection:words = Grid.ForEach(file in Files.Glob("*.txt")) => Text.WordCount(Files.ReadText(file));
    IntCollection:widths = Grid.ForEach(x in [2, 3]) => Side(x);
    Int:total = Grid.Sum(x in Int.Range(0, 200)) => x * 2;
    large = [];
}
Job:Side(Int:x) { Return(Image.Width(Image.Color(x, x, "#FF0000"))); }
"""


@pytest.mark.long
def test_large_captures_files_jobs_and_sums(in_lab, tmp_path):
    """The steps are recorded and replayed, since a scheduler would keep such short ones at home."""
    for name in "ab":
        (tmp_path / f"{name}.txt").write_text("one two")

    async def test(lab):
        _, borrower = await lending_pair(lab)
        other = await member(lab, borrower.device, "other")
        recorded, worker = [], other.peer.parts.jobs.engine.services.worker_service
        receive = worker.received
        worker.received = lambda *sent: (recorded.append(sent[1:]), receive(*sent))
        text = SCRIPT.replace(") =>", ', ProcessingOptions(Requires: "not home")) =>')
        await lab.until(lambda: other.id in borrower.engine.leader_service.workers, "it is a worker")
        asked = Submission(text=text, filename="a.wit", job="Main", arguments=[], roots=(tmp_path,))
        job = await borrower.device.peer.parts.jobs.submit(asked, lambda _: None)
        outcome = await job.outcome()
        assert outcome.variables.get("total") == 39800, str(outcome.failure)
        firsts = {}
        for message, buffers in recorded:
            if isinstance(message, OpenStep | AssignBatch) and message.step not in firsts:
                borrower.send(message, buffers)
                if isinstance(message, AssignBatch):
                    firsts[message.step] = await borrower.outcome(message.step)
                    borrower.close(message.step)
        picked, words, width, (partial_sum, failed), *_ = firsts.values()
        assert picked in (5, 6) and words == 2 and width in (2, 3) and partial_sum % 2 == 0 and not failed

    in_lab(test)
