"""The devices of one person share the run cache, and nobody else does."""

import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.programs.execution import execute
from meshwit.programs.messages import CacheQuery, RunRequest, pack
from meshwit.programs.run_host import RunHost
from tests.accounts import FIRST_USER
from tests.file_view.user_hosts import require_views
from tests.mesh.devices import devices, open_mesh
from tests.programs.hosts import Shell, adopt

pytestmark = pytest.mark.processes


@pytest.mark.long
@pytest.mark.main_path
def test_only_own_devices_share_results(tmp_path):
    require_views()
    with devices(2, tmp_path) as (_, made):
        for device in made:
            # The user and the variables are inputs of a run, so the person has the same account on both.
            device.account.user = FIRST_USER
            device.account.replaced = {str(made[0].user_home): device.user_home}
            device.account.disks = {"/dev/shm": "1G"}
            device.variables["HOME"] = str(made[0].user_home)
        open_mesh(made)
        first, second = (Shell(tmp_path / "work", device, "meshwit each --cache --requires home") for device in made)
        command = "od -An -N8 -tx8 /dev/urandom; xargs seq < {} > out"
        line = f"rm -f *; echo %d > in; each '{command}' ::: in && seq $(cat in) | cmp - out"
        assert first(line % 1).stdout != second(line % 1).stdout
        adopt(*made)
        assert first(line % 200_000).stdout == second(line % 200_000).stdout
        second(line % 200_001)
        assert "item 1 (in) missed the cache" in second.explain()
        scripted = "export MESHWIT_CACHE_IGNORE=session; " + line.replace("xargs seq < {}", "seq $(cat {})") % 5
        assert first(scripted).stdout == second(scripted).stdout


@pytest.mark.parametrize(("scope", "is_own"), [("0" * 32, False), ("..", True)])
def test_attack_query_for_cached_runs_is_refused(tmp_path, scope, is_own):
    host = RunHost("d", BlobStore(tmp_path), tmp_path, is_home=False, variables={}, is_own=is_own)
    with pytest.raises(ValueError if is_own else PermissionError):
        execute(pack(RunRequest(b"", cache_query=CacheQuery(scope)), (), host.store), host)
