"""Three whole peers of one device, of which one is killed while large values pass through memory."""

import json
import os
from pathlib import Path

import pytest

from meshwit.peer.exec.shared_directory import NAME, memory_root
from tests.accounts import FIRST_USER
from tests.mesh.devices import open_mesh, wait_for
from tests.mesh.job_sites import ItemLog, Site, wait_for_exit
from tests.netlab import Netlab, require_netlab

CONTROLLER = '''
"""Large values, and where they were read."""

import os
import time
from pathlib import Path
from typing import Annotated, Any

import numpy as np

from meshwit.plugins import Controller, Double, Int, Script, String, activity

Vector = Annotated[Any, Script("Vector")]


class Bulk(Controller):
    """Makes large values and reads them."""

    @activity
    def Fill(self, x: Int) -> Vector:
        """Half a MiB."""
        return np.full(1 << 16, float(x))

    @activity
    def Total(self, v: Vector, notes: String) -> Double:
        """Notes that it begins, waits while all are held, and adds it up."""
        with open(notes, "ab") as file:
            file.write(f"{int(v[0])} {os.environ['SITE_NAME']} {os.getpid()}\\n".encode())
        while Path(notes + ".held").exists():
            time.sleep(0.005)
        return float(np.asarray(v).sum())
'''
SCRIPT = """
Job:Main(String:notes, Int:count)
{
    VectorCollection:vs = Grid.ForEach(x in Int.Range(0, count)) => Bulk.Fill(x);
    DoubleCollection:totals = Grid.ForEach(v in vs) => Bulk.Total(v, notes);
}
"""
COUNT = 24


class Neighbour(Site):
    """A peer that may pass values through memory, because all of them run as one user."""

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self.account.user = FIRST_USER


def folders_of(pid: int) -> list[Path]:
    found = ((path, NAME.fullmatch(path.name)) for path in memory_root().iterdir())
    return [path for path, name in found if name is not None and int(name[1]) == pid]


@pytest.mark.long
def test_kill_during_transfer_leaks_nothing(tmp_path: Path):
    require_netlab()
    installed = tmp_path / "installed"
    about = installed / "meshwit_test_bulk-1.0.dist-info"
    about.mkdir(parents=True)
    (installed / "meshwit_test_bulk.py").write_text(CONTROLLER)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: meshwit-test-bulk\nVersion: 1.0\n")
    (about / "entry_points.txt").write_text("[meshwit.controllers]\nbulk = meshwit_test_bulk:Bulk\n")
    script = tmp_path / "totals.wit"
    script.write_text(SCRIPT)
    notes = ItemLog(tmp_path / "notes")
    names = ["ada", "bob", "eve"]
    with Netlab(len(names)) as lab:
        sites = [Neighbour(lab.host(n), tmp_path / name, name, installed) for n, name in enumerate(names)]
        try:
            open_mesh(sites)
            first, victim, _ = sites
            assert victim.peer is not None
            pid = victim.peer.pid
            with notes.held_until_all_began(names, *sites):
                asked = ["--notes", str(notes), "--count", str(COUNT), "--only", "totals", "--json"]
                run = first.start(str(script), *asked)
                notes.wait_until(names, 1, *sites)
                own = folders_of(pid)
                assert any(path.name.startswith("out-") for folder in own for path in folder.iterdir())
                victim.kill()
            code, out, err = wait_for_exit(run, *sites)
            assert code == 0, err
            reported = json.loads(out)
            assert reported["variables"]["totals"] == [float(x << 16) for x in range(COUNT)]
            wait_for(lambda: not any(map(os.path.exists, own)), "what it left is gone", *sites)
        finally:
            for site in sites:
                if site.peer is not None and site.peer.poll() is None:
                    site.peer.terminate()
            for site in sites:
                site.stop()
        assert not folders_of(pid)
