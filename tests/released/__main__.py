"""Adds a release to the tests: `python -m tests.released COMMIT`, on Linux as root, with network namespaces.

It builds the code of that commit, and records its surfaces and the data that later versions must open. The surfaces
replace those of the release before. About two minutes; then look at the new folder and commit it.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.netlab import missing
from tests.released import stored_home, stored_jobs
from tests.released.releases import FOLDER, PICKLES, SURFACES, TODAY, Release, latest_release, run_pickles, surface_of


def git(*words: str) -> str:
    """What git prints, asked in the project."""
    return subprocess.run(["git", *words], cwd=TODAY, check=True, capture_output=True, text=True).stdout.strip()


def build(commit: str, work: Path, into: Path) -> None:
    """Make a wheel of a commit, with the time of that commit, so that it is the same each time."""
    archive, source = work / "source.tar", work / "source"
    git("archive", "-o", str(archive), commit)
    shutil.unpack_archive(archive, source)
    subprocess.run(
        [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "-w", str(into), str(source)],
        env={**os.environ, "SOURCE_DATE_EPOCH": git("log", "-1", "--format=%ct", commit)},
        check=True,
    )


def main() -> int:
    """Make the folder of a release."""
    parser = argparse.ArgumentParser(
        "python -m tests.released", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("commit", metavar="COMMIT", help="that was released")
    commit = git("rev-parse", "--short=7", parser.parse_args().commit)
    if reason := missing():
        parser.error(reason)
    if (FOLDER / commit).exists():
        parser.error(f"{commit} has its folder already")
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        made = Release(work / commit)
        made.folder.mkdir()
        build(commit, work, made.folder)
        code = made.unpack(work / "code")
        for name in SURFACES:
            (made.folder / f"{name}.txt").write_text(surface_of(code, name), encoding="utf-8")
        stored_home.store(made.folder, code, work)
        stored_jobs.store(made.folder, code, work / "jobs")
        run_pickles(code, "save", work, made.folder / PICKLES, made.folder / "python_api.txt")
        previous = latest_release()
        shutil.copytree(made.folder, FOLDER / commit)
    for name in SURFACES:
        (previous.folder / f"{name}.txt").unlink()
    print(f"{FOLDER.relative_to(TODAY) / commit} is made; now: python -m pytest tests/released")
    return 0


if __name__ == "__main__":
    sys.exit(main())
