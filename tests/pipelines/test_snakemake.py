"""`snakemake --executor meshwit` against local runs, with devices that have neither the files nor the programs."""

import contextlib
import importlib.util
import json
import re
import shutil
import signal
import time
from pathlib import Path

import psutil
import pytest

from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for
from tests.pipelines.read_mapping import write_workflow
from tests.programs.hosts import Shell

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not importlib.util.find_spec("snakemake"), reason="needs the extra `snakemake`"),
]
needs_bwa = pytest.mark.skipif(not all(map(shutil.which, ("bwa", "samtools"))), reason="needs bwa and samtools")
ON_MESH = "snakemake --executor meshwit --jobs 4"
AWAY = f"{ON_MESH} --meshwit-requires 'not home'"


@pytest.fixture(scope="module")
def desk():
    with desk_of(3, "--slots", "2", "--resource", "gpu=1") as made:
        yield made


def workflow(desk, name, snakefile):
    (shell := desk.shell(name)).folder.joinpath("Snakefile").write_text(snakefile)
    desk.give(shell.folder)
    return shell


def outputs(shell):
    return {name: content for name, content in shell.files().items() if "out/" in name and ".snakemake/" not in name}


def list_jobs(desk, since):
    return [job for job in desk.caller.get("jobs") if job["started"] >= since]


def find_sleepers(device):
    found = []
    for process in psutil.Process(device.peer.pid).children(recursive=True):
        with contextlib.suppress(psutil.Error):
            found += [process] if process.name() == "sleep" else []
    return found


@pytest.mark.main_path
def test_rules_with_shell_commands_give_the_local_results(desk):
    snakefile = """
workdir: "work here"
shell.prefix("set -eu; export PREFIXED=yes; ")
rule all:
    input: "out/text", "out/linked", "out/sum", "out/failed", "out/done"
rule text:
    output: protected("out/text"), touch("out/done")
    params: text="it's $(touch out/x) {{= 1 =}}"
    threads: 3
    resources: mem="900TB", tmpdir="scratch"
    shell: "echo {params.text:q} {threads} $OMP_NUM_THREADS $PREFIXED $TMPDIR {resources.tmpdir} > {output[0]}"
checkpoint split:
    output: directory("out/parts")
    shell: "mkdir {output}; seq 4 | split -l2 - {output}/"
rule sum:
    input: lambda _: sorted(Path(checkpoints.split.get().output[0]).glob("a?"))
    output: "out/sum"
    shell: "cat <(cat {input}) > {output}"
rule link:
    input: "out/sum"
    output: "out/linked"
    shell: "ln {input} {output}"
rule fail:
    output: "out/failed"
    log: "out/failed.log"
    shell: "echo half | tee {log} > {output}; exit 3"
"""
    local, mesh = (workflow(desk, name, snakefile) for name in ("shell-local", "shell-mesh"))
    local("snakemake --cores 3 --keep-going", 1)
    assert "exit code 3" in (done := mesh(f"{ON_MESH} --keep-going", 1)).stderr
    assert outputs(mesh) == outputs(local), done.stderr
    assert {"work here/out/text", "work here/out/linked"} <= outputs(mesh).keys()
    assert done.stderr.count("Building DAG") == 1, "a job has started Snakemake"


def test_rules_that_need_snakemake_give_the_local_results(desk):
    snakefile = """
name = "a global"
rule all:
    input: "out/ran", "out/piped", "out/updated"
rule ran:
    output: "out/ran"
    shadow: "minimal"
    threads: 2
    shell: "echo {name} {threads} {config[word]} > {output}; touch out/scrap"
rule write:
    output: pipe("out/pipe")
    shell: "seq 3 > {output}"
rule read:
    input: "out/pipe"
    output: "out/piped"
    shell: "tac < {input} > {output}"
rule update:
    output: update("out/updated")
    shell: "echo half >> {output}; false"
"""
    local, mesh = (workflow(desk, name, snakefile) for name in ("spawned-local", "spawned-mesh"))
    line = "mkdir out; echo kept > out/updated; {} --forceall --keep-going --config word=a"
    local(line.format("snakemake --cores 2"), 1)
    done = mesh(line.format(ON_MESH), 1)
    assert outputs(mesh) == outputs(local) and len(outputs(mesh)) == 3, done.stderr


def test_without_a_view_jobs_run_in_the_folder(desk):
    shell, since = workflow(desk, "no-view", 'rule:\n  output: "a"\n  shell: "stat -c %i . > a"'), time.time()
    assert "all jobs run on this device" in shell(f"MESHWIT_FILE_VIEW=off {ON_MESH}").stderr
    assert int(shell.files()["a"]) == shell.folder.stat().st_ino
    assert [job["peers"] for job in list_jobs(desk, since)] == [{"d0": 1}]


def test_without_a_peer_nothing_changes(desk, tmp_path):
    shell = Shell(tmp_path / "work")
    (shell.folder / "Snakefile").write_text('rule:\n  output: "a"\n  shell: "echo new > a"')
    assert "meshwit up" in shell(f"echo old > a; {ON_MESH} --forceall", 1).stderr
    assert shell.files()["a"] == b"old\n"


def test_a_job_gets_its_gpu_and_device(desk):
    snakefile = """
rule:
    output: "{gpus}.txt"
    resources: gpu=lambda wildcards: int(wildcards.gpus), meshwit_requires="peer == 'd2'"
    shell: "echo $CUDA_VISIBLE_DEVICES > {output}"
"""
    shell, since = workflow(desk, "gpu", snakefile), time.time()
    done = shell(f"{ON_MESH} --keep-going 1.txt 2.txt", 1)
    assert shell.files().get("1.txt") == b"0\n" and "2.txt" not in shell.files(), done.stderr
    assert [job["peers"] for job in list_jobs(desk, since) if job["peers"]] == [{"d2": 1}]


def test_the_cache_restores_the_result_for_earlier_inputs(desk):
    shell = workflow(desk, "cache", 'rule:\n  output: "out/a"\n  shell: "echo $(cat hidden) $RANDOM$RANDOM > {output}"')
    line = f"for n in 1 2 1; do echo $n > hidden; {AWAY} --meshwit-cache --forceall >&2 && cat out/a; done"
    first, second, third = shell(line).stdout.splitlines()
    assert first == third and second.startswith("2 ")


def test_the_summary_names_devices_and_misses(desk):
    shell = workflow(desk, "summary", 'rule copy:\n  output: "out/a"\n  shell: "perl -pe1 hidden > {output}"')
    line = f"echo %d > hidden; {AWAY} --meshwit-cache-by content --forceall 2>&1"
    first, second, third = (shell(line % number).stdout for number in (1, 1, 2))
    assert re.search("1 job: 1 on d[12]", first) and "1 job: 1 on cache" in second, first + second
    explained = shell(re.search(r"meshwit explain \w+", third)[0]).stdout
    assert "(snakemake copy out/a) missed the cache: hidden has changed" in explained
    jobs = [job for job in json.loads(shell("meshwit jobs --json").stdout)["jobs"] if "snakemake copy" in job["title"]]
    assert [sum(job["peers"].values()) for job in jobs] == [1, 1, 1]


@pytest.mark.parametrize("directive", ["shell: {}", "run: shell({})"])
def test_an_interrupt_stops_the_jobs(desk, directive):
    action = directive.format('"echo half > a; test -e quick || sleep 600; echo whole > a"')
    shell = workflow(desk, f"interrupt-{directive[:3]}", f'rule:\n  output: "a"\n  {action}\n')
    process = shell.start(f"exec env --default-signal=INT {AWAY}")
    wait_for(lambda: any(map(find_sleepers, desk.devices)), "the job runs", patience_s=300)
    process.send_signal(signal.SIGINT)
    shell.finish(process, 1)
    wait_for(lambda: not any(map(find_sleepers, desk.devices)), "the job has stopped")
    shell("touch quick; snakemake --cores 1 --rerun-incomplete")
    assert shell.files()["a"] == b"whole\n"


def test_snakemakes_suite_for_executor_plugins_passes(desk):
    shell = desk.shell("suite")
    assert " via " not in shell("ip route && ip -6 route").stdout, "the network has a way out"
    shutil.copy(Path(__file__).with_name("executor_suite.py"), shell.folder)
    assert "2 passed" in shell("PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 python -m pytest -q executor_suite.py").stdout


@pytest.fixture(scope="module")
def mapped_locally(desk):
    write_workflow((shell := desk.shell("mapping-local")).folder, 2)
    desk.give(shell.folder)
    shell("snakemake --cores 2")
    return outputs(shell)


@needs_bwa
def test_read_mapping_on_other_devices_gives_the_local_results(desk, mapped_locally):
    write_workflow((shell := desk.shell("mapping")).folder, 2)
    desk.give(shell.folder)
    since = time.time()
    shell(AWAY)
    assert outputs(shell) == mapped_locally
    jobs = list_jobs(desk, since)
    assert len(jobs) == 8 and all(job["peers"] in ({"d1": 1}, {"d2": 1}) for job in jobs)
    assert not any("is repeated" in desk.caller.run_ok("logs", job["id"]) for job in jobs)
    assert "Nothing to be done" in shell("snakemake --dry-run").stdout


@needs_bwa
def test_read_mapping_survives_a_killed_worker(desk, mapped_locally):
    """The last test, since it takes a device away."""
    write_workflow((shell := desk.shell("mapping-killed")).folder, 2, before_align="sleep 8")
    desk.give(shell.folder)
    process = shell.start(f"{ON_MESH} out/depth.txt")
    wait_for(lambda: next(filter(find_sleepers, desk.devices[1:]), None), "a job runs elsewhere", patience_s=300).kill()
    shell.finish(process)
    assert outputs(shell) == {name: data for name, data in mapped_locally.items() if not name.endswith(".count")}
