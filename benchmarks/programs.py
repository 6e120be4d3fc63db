"""`meshwit each` against GNU parallel: `python -m benchmarks.programs [NAME]`, on Linux as root.

`one_device` needs neither root nor a mesh, but ImageMagick. Otherwise hosts are network namespaces with one slot, whose
program sleeps as long as their speed requires. Needs parallel, sshd, rsync and ffmpeg.
"""

import argparse
import contextlib
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from benchmarks.ratio import Verdict, at_least, at_most, main, measure, measure_latencies, report, row_of
from tests.accounts import COPIES
from tests.programs.hosts import Shell, own_devices

SPEEDS = (850, 620, 340, 200)
RUNS, RUN_S, FILE_BYTES = 200, 0.5, 100_000
LOCAL_RUNS, OTHER_FILES = 32, 30_000
SLEEP = 'link=$(ip -o link show lo); sleep "${link##* }" &'
"""A host's time is the alias of its loopback. A variable would not do, because runs get those of the caller."""


@contextlib.contextmanager
def emulated_hosts(speeds, seconds, *, has_views=False):
    """Hosts on which a run takes `seconds` at the mean speed, and a shell on the first."""

    def set_speeds(made):
        for device, speed in zip(made, speeds, strict=True):
            device.variables |= {"MESHWIT_FILE_VIEW": "on"} if has_views else {}
            command = f"ip link set lo alias {seconds * statistics.mean(speeds) / speed:.4f}"
            assert device.host.popen(command.split()).wait() == 0

    with (
        tempfile.TemporaryDirectory() as name,
        own_devices(len(speeds), Path(name), "--slots", "1", prepare=set_speeds, variables=COPIES) as made,
    ):
        yield made, Shell(Path(name, "work"), made[0])


def short_runs(options: argparse.Namespace) -> list[Verdict]:
    with tempfile.TemporaryDirectory() as name, own_devices(1, Path(name), variables=COPIES) as made:
        shell = Shell(Path(name, "work"), made[0])
        tools = "parallel", "meshwit each", "meshwit each --here"
        contestants = {tool: partial(shell, f"seq 2000 | {tool} true") for tool in tools}
        rows = measure(contestants, rounds=options.rounds, work=2000, unit="runs/s")
    report("2,000 runs of true", rows)
    return [each for tool in tools[1:] for each in at_least(f"{tool}: true", 1, rows, tool, ["parallel"])]


def one_run(options: argparse.Namespace) -> list[Verdict]:
    """The time to start and end, with the default file view."""

    def use_views(made):
        made[0].variables["MESHWIT_FILE_VIEW"] = "on"

    with (
        tempfile.TemporaryDirectory() as name,
        own_devices(1, Path(name), prepare=use_views, variables=COPIES) as made,
    ):
        alone, with_peer = Shell(Path(name, "work"), variables=COPIES), Shell(Path(name, "work"), made[0])
        line = "MESHWIT_FILE_VIEW=on meshwit each true ::: 1"
        commands = {"without a peer": partial(alone, line), "with a peer": partial(with_peer, line)}
        contestants = {"parallel": partial(alone, "parallel true ::: 1"), **commands}
        rows = measure(contestants, rounds=options.rounds, work=1, unit="/s")
    report("one run of true", rows)
    seconds = {row["name"]: row["median_s"] for row in rows}
    return [
        at_most(f"time over parallel's, {case}", 2.5, seconds[case] / seconds["parallel"], "x") for case in commands
    ]


def serve_ssh(made, folder: Path) -> str:
    """Start sshd on the other hosts, and return the client's command. It reuses connections."""
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
    for device in made[1:]:
        (device.folder / "sshd").write_text(
            f"HostKey {folder}/key\nAuthorizedKeysFile {folder}/key.pub\nStrictModes no\nPidFile none\n"
            f"SetEnv HOME={device.folder}\n"
        )
        script = f'mount -t tmpfs none {folder}/work && mount -t tmpfs none /run && mkdir /run/sshd && exec "$@"'
        server = [shutil.which("sshd"), "-D", "-f", str(device.folder / "sshd")]
        device.host.popen(["unshare", "--mount", "sh", "-c", script, "sh", *server])
    (folder / "ssh").write_text(
        f"IdentityFile {folder}/key\nUserKnownHostsFile {folder}/known\nStrictHostKeyChecking accept-new\n"
        f"ConnectionAttempts 5\nControlMaster auto\nControlPersist 600\nControlPath {folder}/%h\n"
    )
    return f"ssh -F {folder}/ssh"


def unequal_hosts(options: argparse.Namespace) -> list[Verdict]:
    with emulated_hosts(SPEEDS, RUN_S) as (made, shell):
        program = shell.folder.parent / "work.sh"
        program.write_text(f'{SLEEP}\ncp "$1" "$2"\nwait\n')
        shutil.copy(program, shell.folder)

        def run(start: str) -> list[float]:
            for number in range(RUNS):  # new contents, so that no cache helps
                (shell.folder / f"{number}.in").write_bytes(os.urandom(FILE_BYTES))
                (shell.folder / f"{number}.out").unlink(missing_ok=True)
            began = time.perf_counter()
            shell(start + " {} {.}.out ::: *.in")
            seconds = time.perf_counter() - began
            assert all(file.read_bytes() == file.with_suffix(".out").read_bytes() for file in shell.folder.glob("*.in"))
            return [seconds]

        contestants = {"meshwit": partial(run, "each sh work.sh")}
        if shutil.which("sshd") and shutil.which("rsync"):
            hosts = ",".join(["1/:", *(f"1/{device.host.address}" for device in made[1:])])
            ssh = f"--ssh '{serve_ssh(made, shell.folder.parent)}' -S {hosts} --wd {shell.folder} --trc {{.}}.out"
            contestants["parallel"] = partial(run, f"parallel {ssh} sh {program}")
        rows = measure_latencies(contestants, rounds=options.rounds)
    for row in rows:
        row["rate"], row["unit"] = RUNS * row["rate"], "runs/s"
    report(f"{RUNS} runs on hosts of speeds {SPEEDS}", rows)
    of_ideal = row_of(rows, "meshwit")["median_s"] / (RUNS * RUN_S / len(SPEEDS))
    assert of_ideal >= 1, "the speeds were not emulated"
    return [
        at_most("time over the ideal", 1.03, of_ideal, "x"),
        *at_least("against ssh", 1, rows, "meshwit", ["parallel"]),
    ]


def one_device(options: argparse.Namespace) -> list[Verdict]:
    """Two slots without a file view or a peer, in a small folder and beside many other files."""
    programs = {
        "ffmpeg": "ffmpeg -v error -nostdin -threads 1 -i {} -threads 1 -crf 28 {.}.mp4 ::: *.mov",
        "convert": "convert -limit thread 1 {} -resize 50% -unsharp 0x1 {.}.webp ::: *.jpg",
    }
    layouts = {
        "a small folder": [],
        f"{OTHER_FILES:,} files in the folder": [f"{number}.txt" for number in range(OTHER_FILES)],
        f"{OTHER_FILES:,} in subfolders": [f"{number % 300}/{number}.txt" for number in range(OTHER_FILES)],
    }
    verdicts = []
    for layout, others in layouts.items():
        with tempfile.TemporaryDirectory() as name:
            shell = Shell(Path(name, "work"), variables=COPIES)
            noisy = "ffmpeg -v error -f lavfi -i testsrc2=d={}:s={},noise=alls=10:allf=t -q:v 3".format
            shell(f"{noisy(2, '640x360')} -c:v mjpeg in0.mov; {noisy(1, '3000x2000')} -frames:v 1 in0.jpg")
            shell(f"for n in $(seq {LOCAL_RUNS - 1}); do cp in0.mov in$n.mov; cp in0.jpg in$n.jpg; done")
            for other in others:
                (shell.folder / other).parent.mkdir(exist_ok=True)
                (shell.folder / other).write_text(other)
            os.sync()
            for program, command in programs.items():
                lines = {tool: f"rm -f *.mp4 *.webp; {tool} -j2 {command}" for tool in ("parallel", "each")}
                cpu_s = dict.fromkeys(lines, 0.0)

                def run(tool: str, shell=shell, lines=lines, cpu_s=cpu_s) -> None:
                    before = sum(os.times()[2:4])
                    shell(lines[tool])
                    cpu_s[tool] += (sum(os.times()[2:4]) - before) / (options.rounds + 1)

                contestants = {tool: partial(run, tool) for tool in lines}
                rows = measure(contestants, rounds=options.rounds, work=LOCAL_RUNS, unit="runs/s")
                cpu = ", ".join(f"{tool} {seconds:.1f} s" for tool, seconds in cpu_s.items())
                report(f"{LOCAL_RUNS} runs of {program}, {layout}; CPU time: {cpu}", rows)
                ratio = row_of(rows, "each")["median_s"] / row_of(rows, "parallel")["median_s"]
                verdicts.append(at_most(f"time over parallel's: {program}, {layout}", 1.15, ratio, "x"))
    return verdicts


if __name__ == "__main__":
    every = {each.__name__: each for each in (one_run, one_device, short_runs, unequal_hosts)}
    main([every[sys.argv.pop(1)]] if set(sys.argv[1:2]) & set(every) else list(every.values()), __doc__)
