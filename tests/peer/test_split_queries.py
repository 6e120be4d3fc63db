"""Two engines share a query. The second has no access to the job's folder, and receives only its parts."""

import asyncio

import duckdb
import pytest

from meshwit.plugins.registry import Registry
from tests.peer.worker import small_engines
from tests.peer.worker.small_engines import WatchedJob, small_mesh, until

pytestmark = pytest.mark.processes

SCRIPT = """Job:Main() {{
    Array:parts = {parts};
    String:sql = "SELECT n % 2 AS k, sum(n) AS s FROM part GROUP BY k";
    Array:here = Grid.ForEach(p in Transform.Skip(parts, 1), ProcessingOptions(Requires: "peer == 'e0'"))
        => Table.QueryFile(p, sql);
    Array:there = Grid.ForEach(p in Transform.Take(parts, 1), ProcessingOptions(Requires: "peer == 'e1'"))
        => Table.QueryFile(p, sql);
    Return(Table.Query("SELECT sum(s) AS s FROM t GROUP BY k ORDER BY k", Map(t: [here, there])), there);
}}"""
ROWS = 50_000


@pytest.mark.parametrize(
    ("files", "parts"),
    [(1, f'Table.Split("0.parquet", "parts", {ROWS})'), (4, 'Files.Glob("*.parquet")')],
    ids=["file", "folder"],
)
def test_a_device_receives_its_part_and_returns_its_sums(tmp_path, files, parts):
    (root := tmp_path / "job").mkdir()
    size = 4 * ROWS // files
    with duckdb.connect() as database:
        for at in range(files):
            rows = database.sql(f"SELECT n, hash(n) FROM range({at * size}, {(at + 1) * size}) t(n)")
            rows.write_parquet(str(root / f"{at}.parquet"))

    async def main():
        async with small_mesh(2, tmp_path, kept=True) as mesh:
            job = WatchedJob(mesh.engines[0], SCRIPT.format(parts=parts), roots=(root,))
            outcome = await job.ends()
            assert outcome.error is None
            await until(lambda: job.job.released, "it is stored")
            return outcome.returned, list((tmp_path / "blobs1").glob("??/[!.]*"))

    (total, [there]), received = asyncio.run(main())
    assert total == [{"s": sum(range(k, 4 * ROWS, 2))} for k in (0, 1)]
    assert sorted(row["s"] for row in there) == [sum(range(k, ROWS, 2)) for k in (0, 1)]
    assert len(received) == 1
    with duckdb.connect() as database:
        assert database.read_parquet(str(received[0])).aggregate("count(*), max(n)").fetchall() == [(ROWS, ROWS - 1)]


def test_device_without_duckdb_only_reads_documents(tmp_path, monkeypatch):
    full = small_engines.registry()
    reduced = Registry(each for each in full.controllers.values() if each.extra != "data")
    monkeypatch.setattr(small_engines, "registry", [reduced, full].pop)
    (tmp_path / "a.csv").write_text("a,b")
    script = """Job:Main() {
        Array:rows = Grid.ForEach(p in ["a.csv", "a.csv", "a.csv", "a.csv"]) => Table.QueryFile(p, "FROM part");
        Return(Grid.ForEach(p in ["a.csv"], ProcessingOptions(Requires: "peer == 'e1'")) => Document.Text(p));
    }"""

    async def main():
        async with small_mesh(2, tmp_path) as mesh:
            job = WatchedJob(mesh.engines[0], script, roots=(tmp_path,))
            assert (await job.ends()).returned == [["a,b"]]
            assert "has no activity Table.QueryFile" in repr(job.seen)

    asyncio.run(main())
