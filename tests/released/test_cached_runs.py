"""Runs that the first release with a cache has stored are still restored, under their own conditions."""

import pytest

from tests.file_view.user_hosts import desk_of
from tests.released.releases import FOLDER, TODAY, Release, environment

pytestmark = pytest.mark.long
COMMAND = "\"perl -ne 'print; print rand'\" ::: in"


@pytest.mark.parametrize("ignored", ["", "times,session"])
def test_a_stored_run_is_restored_after_an_upgrade(ignored):
    with desk_of(1, has_peers=False) as desk:
        (installed := desk.base / "installed").symlink_to(Release(FOLDER / "2013aef").unpack(desk.base / "code"))
        shell = desk.shell("work", "meshwit each --here --cache")
        shell.variables |= environment(installed) | {"MESHWIT_CACHE_IGNORE": ignored}
        stored = shell(f"echo 1 > in; each {COMMAND}").stdout
        assert "0.1.2" in shell("meshwit --version").stdout
        installed.unlink()
        installed.symlink_to(TODAY)
        assert shell(f"each {COMMAND}").stdout == stored
        assert (shell(f"touch in; each {COMMAND}").stdout == stored) == bool(ignored)
        assert shell(f"echo 2 > in; each {COMMAND}").stdout.startswith("2")


def test_a_run_on_a_released_worker_is_cached():
    def install(desk):
        desk.devices[1].variables |= environment(Release(FOLDER / "2013aef").unpack(desk.base / "code"))

    with desk_of(2, prepare=install) as desk:
        shell = desk.shell("work", "meshwit each --requires 'not home' --cache-by content")
        first, second, third = (shell(f"echo {n} > in; each {COMMAND}").stdout for n in (1, 1, 2))
        assert first == second and third.startswith("2")
        assert shell("meshwit exec --requires 'not home' cat in").stdout == "2\n"
