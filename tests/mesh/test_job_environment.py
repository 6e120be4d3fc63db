"""A script finds the environment and the umask of its command, also through a peer that was started with others."""

import os
import stat

import pytest

from tests.mesh.devices import open_mesh
from tests.mesh.job_sites import Site, install
from tests.netlab import Netlab, missing

SCRIPT = """Job:Main(String:file)
{
    String:first = Site.Work(0, "/dev/null", 0.0);
    Files.WriteText(file, first + " " + Site.Work(Int(Files.ReadText("item.txt")), "/dev/null", 0.0));
}"""
pytestmark = [pytest.mark.processes, pytest.mark.skipif(bool(missing()), reason=missing())]


def test_each_job_gets_its_command_environment(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ask.wit").write_text(SCRIPT)
    (tmp_path / "plain.wit").write_text('Job:Plain() { Files.WriteText("plain.txt", ""); }')
    (tmp_path / "imported.wit").write_text("Job:Imported() { Return(Site.Imported()); }")
    with Netlab(1) as lab:
        desk = Site(lab.host(0), tmp_path / "d0", "desk", install(tmp_path / "site"))
        usual = os.umask(0o022)
        try:
            open_mesh([desk])
            desk.name = "secret"
            desk.run_ok("run", "plain.wit")
            assert '"desk"' in desk.run_ok("run", "imported.wit")
            desk.name = "failed"
            assert desk.run("run", "ask.wit", "--file", "a.txt").returncode
            (tmp_path / "item.txt").write_text("1")
            desk.name = "resumed"
            desk.run_ok("resume", "Main")
            desk.name = "private"
            os.umask(0o077)
            desk.run_ok("run", "ask.wit", "--file", "b.txt")
        finally:
            os.umask(usual)
            desk.stop()
    files = [tmp_path / name for name in ("a.txt", "b.txt")]
    assert [each.read_text() for each in files] == ["failed:0 resumed:1", "private:0 private:1"]
    assert [stat.S_IMODE(each.stat().st_mode) for each in files] == [0o644, 0o600]
