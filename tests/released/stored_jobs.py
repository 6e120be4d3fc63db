"""Unfinished jobs in the record format of a release: packs them when it is released, for later versions to finish.

The archive has the home of one device, and the jobs' folder. One job is paused after it has read files and a table.
Another waits for it, if the release can schedule jobs.
"""

import json
import tarfile
from pathlib import Path
from typing import Final

from tests.mesh.devices import wait_for
from tests.released.members import Member, members
from tests.released.releases import JOBS
from tests.released.stored_home import EXPECTED, KEPT_DAYS, PLACES, plain_file

NAME: Final = "studio"
ROOT: Final = "/mnt"
"""Records name their folder by its path. So the device sees that folder here, wherever it really is."""
ROWS: Final = 1200
"""Enough for a table to be stored by column."""
TEXTS: Final = {"a.txt": "one", "b.txt": "one two", "c.txt": "one two three"}
COUNT: Final = """
Job:Count()
{
    %s
    Array:counts = Grid.ForEach(path in ["a.txt", "b.txt", "c.txt"]) => Text.WordCount(Files.ReadText(path));
    Files.WriteText("before.out", "written before the pause");
    Pause(8000);
    Array:doubled = Grid.ForEach(count in counts) => Text.Upper("n" + 2 * count);
    Files.WriteText("after.out", "written after the pause");
}
"""
READ_TABLE: Final = 'MapCollection:rows = Table.Read("rows.csv");'
FOLLOW: Final = 'Job:Follow(String:word) { Array:words = Grid.ForEach(each in [word, "b"]) => Text.Upper(each); }'


def mount_root(device: Member, folder: Path) -> None:
    """Let all programs of a device see a folder as `ROOT`, and start there."""
    script = f'mount --bind "$0" {ROOT} && cd {ROOT} && exec "$@"'
    device.prefix = ["unshare", "--mount", "sh", "-c", script, str(folder)]


def store(release: Path, code: Path, folder: Path) -> None:
    """Let a device that runs the released code begin the jobs, and pack what it left."""
    (work := folder / "work").mkdir(parents=True)
    with members(folder, {NAME: code}) as (device,):
        mount_root(device, work)
        expected = begin_jobs(device, work)
    (folder / EXPECTED).write_text(json.dumps(expected, indent=1), encoding="utf-8")
    with tarfile.open(release / JOBS, "w:gz") as packed:
        packed.add(folder / EXPECTED, EXPECTED, filter=plain_file)
        packed.add(work, work.name, filter=plain_file)
        for theirs, ours in PLACES.items():
            packed.add(device.folder / ours, f"{NAME}/{theirs}", filter=plain_file)


def begin_jobs(device: Member, work: Path) -> dict[str, object]:
    """Return the ids of the jobs, and whether the first has read the table. The peer is stopped afterwards."""
    has_table = "Table.Read" in device.run_ok("activities")
    for name, text in TEXTS.items():
        (work / name).write_text(text)
    (work / "rows.csv").write_text("n,half\n" + "".join(f"{n},{n / 2}\n" for n in range(ROWS)))
    (work / "count.wit").write_text(COUNT % (READ_TABLE if has_table else ""))
    (work / "follow.wit").write_text(FOLLOW)
    options = ("--detach", "--keep", f"{KEPT_DAYS}d")
    device.run_ok("up", "--background", "--new", "--name", NAME, "--slots", "1")
    paused = device.run_ok("run", "count.wit", "--root", ROOT, *options).strip()
    wait_for((work / "before.out").exists, "the files are read", device)
    device.run_ok("pause", paused)
    scheduled = None
    if "--after" in device.run_ok("run", "--help"):
        scheduled = device.run_ok("run", "follow.wit", "--word", "a", "--after", paused, *options).strip()
    device.down()
    assert not (work / "after.out").exists(), "the pause came too late: try again on a quieter machine"
    return {"paused": paused, "scheduled": scheduled, "has_table": has_table}
