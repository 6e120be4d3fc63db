"""Temporary peers on real clusters, and the rules by which they start."""

import json
import os
import shutil
import subprocess
import time
from importlib.util import find_spec

import cloudpickle
import psutil
import pytest

from meshwit.client.clusters import launchers
from meshwit.client.clusters.cluster_files import ClusterSettings, ClusterStatus
from meshwit.client.clusters.peer_script import PYTHON_VARIABLE
from meshwit.client.clusters.scaling import Scaling
from meshwit.peer.trust.membership import admits
from meshwit.peer.trust.profile_store import read_membership
from tests.accounts import Account
from tests.mesh.devices import devices, open_mesh, wait_for
from tests.netlab import load_filters, require_netlab
from tests.programs import real_clusters
from tests.programs.hosts import Shell

pytestmark = pytest.mark.processes

OTHER_PYTHON = os.environ.get("MESHWIT_TEST_OTHER_PYTHON")
NEEDS = {
    "ssh": shutil.which("sshd"),
    "slurm": shutil.which("slurmd"),
    "dask": find_spec("distributed"),
    "ray": find_spec("ray"),
}


@pytest.fixture
def cluster(request, tmp_path_factory):
    require_netlab()
    if not NEEDS[request.param]:
        pytest.skip(f"needs {request.param}")
    with devices(2, folder := tmp_path_factory.mktemp("c")) as (lab, (home, node)):
        node.account = Account()  # the servers of a cluster need root, and ssh needs a user that the system knows
        home.account = Account()
        arguments = getattr(real_clusters, request.param)(node)
        open_mesh([home], "--slots", "1")
        yield lab, home, node, Shell(folder / "work", home), ["cluster", "add", *arguments, "--name", "lab"]


@pytest.mark.long
@pytest.mark.parametrize(
    "cluster",
    ["ssh", "dask", *(pytest.param(kind, marks=pytest.mark.rare(kind)) for kind in ("slurm", "ray"))],
    indirect=True,
)
@pytest.mark.main_path(cluster="ssh")
def test_peers_start_on_demand_and_clean_up(cluster):
    _, home, node, shell, add = cluster
    failed = home.run(*add, "--python", "/absent/python", patience_s=200)
    assert failed.returncode == 1 and "/absent/python" in failed.stderr, failed.stderr
    assert "is connected" in home.run_ok(*add, "--idle", "6", "--max", "1", patience_s=200)
    wait_for(lambda: set(home.peers()) == {"d0"}, "the idle peer is forgotten", home, patience_s=90)
    job = shell.start("exec each --joblog log 'sleep 0.5; echo {} > {}' ::: {1..600}")
    wait_for(lambda: b"lab-" in shell.files().get("log", b""), "a new peer works", home, node, patience_s=150)
    (member,) = (read_membership(each) for each in node.folder.glob("t/meshwit-node-*/home/peers/*"))
    assert "expired" in admits(member, member.chain, member.chain[-1].subject, time.time() + 14 * 3600)
    lines = [" ".join(each.info["cmdline"] or ()) for each in psutil.process_iter(["cmdline"])]
    assert {
        line.rpartition("temporary_peer ")[2].isdecimal() for line in lines if "clusters.temporary_peer" in line
    } == {True}
    home.run_ok("cluster", "remove", "lab", patience_s=200)
    job.terminate()
    assert "failed" not in shell.finish(job, 130).stderr
    assert set(home.peers()) == {"d0"} and json.loads(home.run_ok("cluster", "list", "--json")) == {"clusters": []}
    wait_for(lambda: not [*node.folder.glob("t/meshwit*"), *node.folder.glob(".meshwit*")], "no file is left", node)


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["ssh"], indirect=True)
def test_a_peer_takes_no_task_that_outlasts_it(cluster):
    _, home, _, shell, add = cluster
    home.run_ok(*add, "--time", "10m", patience_s=200)
    (shell.folder / "a.wit").write_text("""Job:Main(Double:limit) {
        Trace(Grid.ForEach(n in Int.Range(0, 8), ProcessingOptions(TimeLimit: limit)) => Program.Run("sleep 0.7"));
    }""")
    assert '"lab-' in shell("meshwit run a.wit --limit 60").stderr
    assert '"lab-' not in shell("meshwit run a.wit --limit 900").stderr


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["ssh"], indirect=True)
def test_the_trial_reports_a_node_behind_a_firewall(cluster):
    _, home, node, _, add = cluster
    rules = "add table inet f; add chain inet f o { type filter hook output priority 0; policy drop; }"
    load_filters(node.host.name, f"{rules}; add rule inet f o tcp sport 22 accept; add rule inet f o oifname lo accept")
    assert "cannot connect to the mesh at" in home.run(*add, patience_s=200).stderr


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["ssh"], indirect=True)
def test_work_that_only_the_cluster_can_run_waits_for_a_peer(cluster):
    _, home, _, shell, add = cluster
    home.run_ok(*add, "--idle", "6", patience_s=200)
    (shell.folder / "a.wit").write_text("""Job:Main() {
        Trace(Grid.ForEach(n in [1], ProcessingOptions(Requires: "cluster")) => Program.Run("expr 6 '*' 707"));
    }""")
    call = "import meshwit; print(meshwit.Executor(requires='cluster').submit(abs, -4242).result())"
    for command, code, expected in (
        ("meshwit run a.wit", 0, "4242"),
        ("each --requires cluster expr 6 '\\*' ::: 707", 0, "4242"),
        (f'python -c "{call}"', 0, "4242"),
        ("each --requires cluster absent ::: 1", None, "lacks the program absent"),
    ):
        wait_for(lambda: set(home.peers()) == {"d0"}, "the idle peer is forgotten", home, patience_s=90)
        output = shell(f"{command} 2>&1", code).stdout
        assert "waiting for a peer of the cluster lab" in output and expected in output, output


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["dask"], indirect=True)
def test_a_training_waits_for_peers(cluster):
    _, home, _, shell, add = cluster
    home.run_ok(*add, "--idle", "6", "--max", "2", "--slots", "1", patience_s=200)
    wait_for(lambda: set(home.peers()) == {"d0"}, "the idle peer is forgotten", home, patience_s=90)
    (shell.folder / "fit.py").write_text("import os; print(os.environ['RANK'], 'of', os.environ['WORLD_SIZE'])")
    done = shell("meshwit train -n 2 --requires cluster fit.py")
    assert sorted(done.stdout.splitlines()) == ["0 of 2", "1 of 2"] and "peer of the cluster lab" in done.stderr
    assert "of 9 processes" in shell("meshwit train -n 9 --requires cluster fit.py", 1).stderr


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["ssh"], indirect=True)
def test_a_task_without_a_view_finds_the_cache_of_its_account(cluster):
    _, home, node, shell, add = cluster
    home.run_ok(*add, patience_s=200)
    line = "MESHWIT_FILE_VIEW=off each --requires cluster 'echo ${XDG_CACHE_HOME:-~/.cache} #' ::: 1"
    assert shell(f"unset XDG_CACHE_HOME; {line}").stdout == f"{node.folder}/.cache\n"


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["ray"], indirect=True)
@pytest.mark.parametrize("gpus", [0, 1])
@pytest.mark.rare("Ray")
def test_a_peer_on_ray_offers_only_the_gpus_that_it_reserves(cluster, gpus):
    _, home, _, _, add = cluster
    home.run_ok(*add, "--gpus", str(gpus), patience_s=200)
    (peer,) = (peer for name, peer in home.peers().items() if name != "d0")
    assert peer["capabilities"].get("resource.gpu", 0) == gpus


@pytest.mark.long
@pytest.mark.skipif(not OTHER_PYTHON, reason="needs a second Python")
def test_the_call_for_dask_and_ray_loads_in_another_python():
    call = cloudpickle.dumps(launchers._remote_call(f"${PYTHON_VARIABLE} -c 'print(6 * 7)'"))
    code = "import pickle, sys; print(pickle.load(sys.stdin.buffer)(), end='')"
    assert subprocess.check_output([OTHER_PYTHON, "-S", "-c", code], input=call) == b"42\n"


@pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")
def test_slurm_jobs_are_followed_on_the_cluster_that_took_them(tmp_path, monkeypatch):
    """The stand-ins answer as in the manuals of these commands; a second cluster would need an accounting database."""
    programs = {
        "sbatch": 'case "$*" in *--parsable*) echo "7;far";; *) echo Submitted batch job 7 on cluster far;; esac',
        "squeue": 'case "$SQUEUE_PARTITION $*" in " "*--all*--clusters=far*) '
        'printf "CLUSTER: far\\n7 PENDING Priority\\n";; esac',
        "scancel": 'echo "$*" >> ~/cancelled',
    }
    for name, code in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{code}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SQUEUE_PARTITION", "other")
    settings = ClusterSettings(kind="slurm", name="a", tag="00", sbatch=["--clusters=far"])
    launcher = launchers.SlurmLauncher(settings)
    launcher.submit("peer", "")
    assert launcher.poll() == {"peer": ("queued (Priority)", False)}
    launcher.cancel("peer")
    launchers.SlurmLauncher(settings).cancel("peer")  # after a restart of the supervisor
    assert (tmp_path / "cancelled").read_text().count("--clusters=far") == 4


def scaling():
    status = ClusterStatus(has_worked=True)
    made = Scaling(ClusterSettings(kind="slurm", name="a", tag="00", peers_max=3, slots=4), status)
    assert made.decide({"job": 100}, 0) == (0, [])
    return made, status


def test_submissions_follow_the_waiting_work_up_to_the_cap():
    made, _ = scaling()
    assert [made.decide({"job": tasks}, 10)[0] for tasks in (1, 5, 100)] == [1, 2, 3]
    made.record_submission("a", 10)
    assert made.decide({"job": 4}, 11) == made.decide({}, 12) == (0, [])
    assert made.decide({}, 200) == (0, ["a"])


def test_repeated_failures_stop_submissions():
    made, status = scaling()
    for now in (100, 200, 300):
        assert made.decide({"job": 100}, now)[0]
        made.record_submission("a", now)
        made.ended("a", now, error="no account")
    assert made.decide({"job": 100}, 10_000) == (0, []) and status.error == "no account"


def test_a_job_that_leaves_a_peer_idle_gets_no_other():
    made, _ = scaling()
    made.record_submission("a", 10)
    made.ended("a", 200, has_worked=False)
    assert [made.decide({"job": 100, "other": 1}, now)[0] for now in (201, 210)] == [0, 1]


def test_a_job_that_depends_on_the_cluster_gets_one_more_peer():
    made, _ = scaling()
    for now, expected in ((100, 1), (200, 0)):
        made.record_submission("a", now)
        made.ended("a", now, has_worked=False)
        made.decide({"job": 1}, now, {"job"})
        assert made.decide({"job": 1}, now + 10, {"job"})[0] == expected
