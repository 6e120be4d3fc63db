"""Homes that a release has left on disk: packs them when it is released, and lays them out for later versions.

    studio/  founded the mesh, chose its name and port, and led all jobs
    attic/   second member; stood by
    garage/  was expelled while it was switched off, and does not know it
    expected.json  ids of the mesh, its members and jobs, and the results

Some jobs are completed, and keep their results for `KEPT_DAYS`. One is paused between its two steps.
"""

import json
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.bench.fingerprint import hardware
from tests.mesh.devices import wait_for
from tests.released.members import Member, members
from tests.released.releases import HOME

NAMES: Final = ("studio", "attic", "garage")
PORT: Final = 7731
KEPT_DAYS: Final = 365
STEPS: Final = 30
"""Items in each step of the paused job."""
EXPECTED: Final = "expected.json"
PLACES: Final = {".config/meshwit": "user/.config/meshwit", ".cache/meshwit": "user/.cache/meshwit"}
"""Folders of a user's home, and what stands for them on a device of the tests."""
SCORES: Final = "user/.cache/meshwit/bench/scores.json"
EXPERIENCE: Final = "user/.cache/meshwit/bench/seen_of_jobs.msgpack"

ALBUM: Final = """
Job:Album(Int:pages = 6, Blob:cover)
{
    BlobCollection:sheets = Transform.ForEach(page in Int.Range(0, pages)) => Sheet(page);
    Array:words = Grid.ForEach(sheet in sheets) => Text.WordFrequencies(Text.Decode(sheet), 3);
    StringCollection:titles = Grid.ForEach(page in Int.Range(0, pages)) => Text.Upper("seite " + page + " für Jürgen");
    Blob:front = cover;
}

Job:Sheet(Int:page)
{
    Return(Blob("sheet " + page + " of the album", "text/plain"));
}
"""
WALK: Final = """
Job:Walk(Int:steps, Int:rest = 30000)
{
    StringCollection:there = Grid.ForEach(step in Int.Range(0, steps)) => Text.Upper("there " + step);
    Pause(rest);
    StringCollection:back = Grid.ForEach(word in there) => Text.Lower(word);
}
"""


def without_paths(value: Any) -> Any:
    """A result without the paths of its files, which differ from place to place."""
    if isinstance(value, dict):
        return {key: without_paths(each) for key, each in value.items() if key != "file"}
    return [without_paths(each) for each in value] if isinstance(value, list) else value


def files(value: Any) -> Iterator[dict[str, Any]]:
    """The blobs of a result, each with its file."""
    if isinstance(value, dict):
        if "file" in value:
            yield value
        value = list(value.values())
    for item in value if isinstance(value, list) else ():
        yield from files(item)


# --- opening ---------------------------------------------------------------------------------------------------------


def restore_homes(archive: Path, folder: Path, devices: list[Member]) -> dict[str, Any]:
    """Give devices the homes that a release stored; gives what to expect of them, with the time when they were made."""
    with tarfile.open(archive) as packed:
        packed.extractall(folder)
        made_at = packed.getmember(EXPECTED).mtime
    for device in devices:
        for theirs, ours in PLACES.items():
            shutil.rmtree(device.folder / ours, ignore_errors=True)
            shutil.move(folder / device.name / theirs, device.folder / ours)
        # Scores belong to the hardware that was measured: this device takes them for its own.
        scores = device.folder / SCORES
        (measured,) = json.loads(scores.read_bytes()).values()
        scores.write_bytes(msgspec.json.encode({hardware().fingerprint: measured}))
    return {**json.loads((folder / EXPECTED).read_bytes()), "made_at": made_at}


# --- packing ---------------------------------------------------------------------------------------------------------


def store(release: Path, code: Path, folder: Path) -> None:
    """Let three devices that run the released code live through the story above, and pack what they left."""
    with members(folder, dict.fromkeys(NAMES, code)) as devices:
        expected = run_scenario(*devices)
        expected["release"] = release.name
        (folder / EXPECTED).write_text(json.dumps(expected, indent=1, ensure_ascii=False), encoding="utf-8")
        with tarfile.open(release / HOME, "w:gz") as packed:
            packed.add(folder / EXPECTED, EXPECTED)
            for device in devices:
                for theirs, ours in PLACES.items():
                    packed.add(device.folder / ours, f"{device.name}/{theirs}", filter=plain_file)


def plain_file(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """The file as anybody's; none for locks."""
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    return None if member.name.endswith("/lock") else member


def run_scenario(studio: Member, attic: Member, garage: Member) -> dict[str, Any]:
    """The story; all peers are stopped when it ends."""
    (studio.folder / "album.wit").write_text(ALBUM, encoding="utf-8")
    (studio.folder / "walk.wit").write_text(WALK, encoding="utf-8")
    (studio.folder / "cover.bin").write_bytes(bytes(range(250)) * 600)
    album, walk, cover = (str(studio.folder / name) for name in ("album.wit", "walk.wit", "cover.bin"))
    steps = ("--steps", str(STEPS))
    keep = ("--keep", f"{KEPT_DAYS}d")
    studio.run_ok("up", "--background", "--new", "--name", studio.name, "--port", str(PORT))
    token = studio.asked("invite", "--token")["text"]
    for device in (attic, garage):
        device.run_ok("up", "--background", "--name", device.name, "--invite", token)
    wait_for(lambda: studio.alive() == {*NAMES}, "all are there", studio, attic, garage)
    mesh = studio.asked("peers")["mesh"]
    ids = {name: each["id"] for name, each in studio.peers().items()}
    attic.wait_until_alive(ids)
    jobs: dict[str, Any] = {}
    for number, words in enumerate(
        (
            (album, "--pages", "6", "--cover", cover),
            (album, "--pages", "3", "--cover", cover),
            (walk, *steps, "--rest", "0"),
        )
    ):
        done = studio.asked("run", *words, "--out", str(studio.folder / f"out{number}"), *keep)
        jobs[done["id"]] = {"name": done["job"], "state_after": "completed", "result": without_paths(done["variables"])}
    garage.down()
    studio.run_ok("expel", garage.name, "--yes")
    paused = studio.run_ok("run", walk, *steps, "--detach", *keep).strip()
    wait_for(lambda: sum(studio.asked("status", paused)["peers"].values()) == STEPS, "the first step is done", studio)
    studio.run_ok("pause", paused)
    jobs[paused] = {"name": "Walk", "state_after": "interrupted", "resumed": without_paths(done["variables"])}
    attic.down()
    studio.down()
    return {
        "mesh": {"name": mesh["name"], "id": mesh["id"]},
        "members": {name: ids[name] for name in (studio.name, attic.name)},
        "jobs": jobs,
    }
