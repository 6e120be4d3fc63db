"""Results that stay encoded or in columns at the leader reach activities, outcomes and other leaders unchanged."""

import asyncio
from collections import Counter

import pytest

from meshwit.client.session import Session
from meshwit.codec import Codec, CodecError, EncodedItem, ItemStream, UnreadValue
from meshwit.lang.columns.column_rows import ROWS_MIN
from meshwit.lang.runtime.forwarded_results import ForwardedResults
from meshwit.model.lazy_values import abbreviate, materialize
from tests.mesh.devices import wait_for, wait_until_all_know
from tests.netlab import require_netlab
from tests.peer.worker.small_engines import WatchedJob, small_mesh
from tests.released.members import members
from tests.released.releases import TODAY

pytestmark = pytest.mark.processes

TEXTS = [" ".join(f"word{number * step % 101}" for number in range(150)) for step in range(1, 9)]
CODEC = Codec()


def frequencies(text):
    return sorted(Counter(text.split()).items(), key=lambda pair: (-pair[1], pair[0]))


def write_inputs(folder):
    for number, text in enumerate(TEXTS):
        (folder / f"{number}.txt").write_text(text)
    (folder / "t.csv").write_text("a,b\n" + "".join(f"{number},{number % 2}\n" for number in range(ROWS_MIN)))


COUNTS, TOTAL = list(map(frequencies, TEXTS)), frequencies(" ".join(TEXTS))
GROUP = """MapCollection:t = Table.Read("t.csv");
    Array:sums = ForEach(g in Transform.GroupBy(r in t) => r.b) => Transform.Sum(r in g.Item2) => r.a;"""
SUMS = [sum(range(first, ROWS_MIN, 2)) for first in (0, 1)]


def count_files(options):
    return f"""Array:counts = Grid.ForEach(p in Files.Glob("*.txt") + ["gone"], ProcessingOptions({options}))
        => Text.WordFrequencies(Files.ReadText(p));
    TupleCollection:total = Text.MergeFrequencies(counts);"""


def test_items_are_forwarded_and_streamed_with_their_bytes():
    values = [COUNTS[0], None, [], {"a": (1, 2**70)}, (1, [2, "three"]), "text", [(), (), (), ()], [(1,)]]
    header, _ = CODEC.encode([*values[:3], *values[4:]])
    assert type(CODEC.split(header, len(values) - 1)[0]) is EncodedItem
    header, _ = CODEC.encode(values)
    lazy = ForwardedResults(CODEC.split(header, len(values)), 0)
    assert CODEC.encode(lazy)[0] == header and lazy.value == values
    assert CODEC.decode(*CODEC.encode(abbreviate(lazy))) == values
    first, stream = CODEC.decode(*CODEC.encode(UnreadValue(*CODEC.encode([[1], lazy]), streamed=1)))
    assert first == [1] and type(stream) is ItemStream and list(stream) == list(stream) == values
    assert CODEC.split(header, 3) is None
    with pytest.raises(CodecError):
        CODEC.split(header[:-1], len(values))


def test_remote_results_are_decoded_lazily(tmp_path):
    write_inputs(tmp_path)
    count = count_files("""Requires: "peer == 'e1'", OnError: "Skip" """)

    async def main():
        async with small_mesh(2, tmp_path / "mesh") as mesh:
            for use, kind in (("counts.Count", ForwardedResults), ("counts[0]", list)):
                job = WatchedJob(mesh.engines[0], f"Job:Main() {{ {count} Trace({use}); }}", roots=(tmp_path,))
                found = (await job.ends()).variables
                assert type(found["counts"]) is kind
                assert (materialize(found["counts"]), found["total"]) == ([*COUNTS, None], TOTAL)

    asyncio.run(main())


def test_python_caller_gets_plain_and_partial_results(tmp_path):
    write_inputs(tmp_path)
    with Session(workers=1, roots=(tmp_path,)) as session:
        found = session.run("Job:Main() {" + GROUP + count_files('OnError: "Skip"') + "}").variables
        partial = session.run("Job:Main() {" + count_files("Retries: 0") + "}").partial["counts"]
    assert found["t"] == [{"a": number, "b": number % 2} for number in range(ROWS_MIN)]
    assert (found["sums"], found["counts"], found["total"]) == (SUMS, [*COUNTS, None], TOTAL)
    assert partial and all(value == COUNTS[number] for number, value in partial.items())


@pytest.mark.long
def test_another_peer_takes_over_and_stores_the_job(tmp_path):
    require_netlab()
    write_inputs(tmp_path)
    script = tmp_path / "job.wit"
    end = 'Files.WriteText("ready", ""); Pause(15000); TupleCollection:again = Text.MergeFrequencies(counts);'
    body = GROUP + count_files('OnError: "Skip"') + end
    for name in ("t.csv", "*.txt", "ready"):
        body = body.replace(f'"{name}"', f'"{tmp_path}/{name}"')
    script.write_text(f"Job:Main() {{ {body} }}")
    with members(tmp_path, {"first": TODAY, "second": TODAY}) as (first, second):
        first.up("--new", "--slots", "1")
        first.wait_until_up()
        second.up("--slots", "1", "--invite", first.asked("invite", "--token")["text"])
        wait_until_all_know([first, second])
        job = first.run_ok("run", str(script), "--root", str(tmp_path), "--detach").strip()
        wait_for((tmp_path / "ready").exists, "the files are read", first)
        wait_for(lambda: first.asked("status", job)["standbys"], "the second peer stands by", first)
        assert second.asked("status", job)["state"] == "running"
        first.kill()
        found = second.asked("result", job, "--wait")["variables"]
        assert found["sums"] == SUMS and found["total"] == found["again"] == list(map(list, TOTAL))
        assert second.asked("result", job)["variables"] == found
