"""Random system calls return the same in a view as on the disk, and leave the same files."""

import sys
from pathlib import Path

import pytest

from tests.file_view.user_hosts import desk_of
from tests.workspace.generated_jobs import describe

pytestmark = pytest.mark.processes

long = pytest.mark.long
CALLS = f"{sys.executable} -S {Path(__file__).with_name('random_calls.py')}"


@pytest.mark.parametrize(
    ("count", "variables"),
    [(20, ""), pytest.param(1500, "", marks=long), pytest.param(100, "MESHWIT_FILE_VIEW_DROP=1", marks=long)],
    ids=["few", "all", "older kernel"],
)
def test_view_system_calls_match_disk(count, variables):
    with desk_of(1, has_peers=False) as desk:
        disk, view = desk.shell("disk"), desk.shell("view")
        disk(f"mkdir -p 0/w; (cd 0/w; {CALLS} build); for n in $(seq {count}); do cp -a 0 $n; done; cp -a . ../view")
        disk(f"for n in $(seq {count}); do (cd $n/w; {CALLS} $n > ../printed); done")
        line = f"'cd {{}}/w; {CALLS} {{}} > ../printed; stat -f -c %T .' ::: $(seq {count})"
        done = view(f"{variables} each --here {line}")
        assert done.stdout.split().count("fuseblk") > 0.9 * count, done.stderr
        for number in range(1, count + 1):
            on_disk, in_view = disk.folder / str(number), view.folder / str(number)
            assert (in_view / "printed").read_text().splitlines() == (on_disk / "printed").read_text().splitlines(), (
                number
            )
            assert describe(in_view) == describe(on_disk), number
