"""Slurm, Dask, Ray and sshd on a host of the lab. Each function returns the arguments for `meshwit cluster add`."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from tests.mesh.devices import wait_for


def _start(device, *command, port=0):
    """Start a server, whose temporary files go to `device.folder / "t"`, and wait for its port."""
    (device.folder / "t").mkdir(exist_ok=True)
    with device.log.open("ab") as log:
        variables = device.environment | {"TMPDIR": str(device.folder / "t")}
        device.host.popen(list(map(str, command)), env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def listens():
        with device.host.entered(), socket.socket() as probe:
            return not probe.connect_ex((device.host.address, port))

    wait_for(lambda: not port or listens(), f"{command} listens", device, patience_s=180)


def ssh(device):
    folder = device.folder
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
    (folder / "sshd").write_text(
        f"HostKey {folder}/key\nAuthorizedKeysFile {folder}/key.pub\nStrictModes no\nPidFile none\n"
        f"SetEnv HOME={folder} TMPDIR={folder}/t SLURM_CONF={folder}/slurm.conf MESHWIT_BLENDER="
        " SQUEUE_STATES=FAILED SCANCEL_PARTITION=absent\n"
    )
    # sshd needs a user and a folder of its own, which are missing if its package was only unpacked.
    (folder / "passwd").write_text(Path("/etc/passwd").read_text() + "sshd:x:60999:65534::/run/sshd:/bin/false\n")
    mounts = f"mount --bind {folder}/passwd /etc/passwd && mount -t tmpfs none /run && mkdir /run/sshd"
    private = "unshare", "--mount", "sh", "-c", f'{mounts} && exec "$@"', "sh"
    _start(device, *private, shutil.which("sshd"), "-D", "-f", folder / "sshd", port=22)
    client = f"ssh -F none -i {folder}/key -o UserKnownHostsFile={folder}/known -o StrictHostKeyChecking=accept-new"
    return ["ssh", device.host.address, "--ssh", client, "--python", sys.executable, "--slots", "1"]


def slurm(device):
    """Reached through a login host."""
    folder, name = device.folder, socket.gethostname().partition(".")[0]
    (folder / "munge.key").write_bytes(os.urandom(128))
    (folder / "cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
    (folder / "slurm.conf").write_text(f"""ClusterName=test
        SlurmctldHost={name}(127.0.0.1)
        SlurmUser=root
        AuthInfo=socket={folder}/munge.socket
        StateSaveLocation={folder}/state
        SlurmdSpoolDir={folder}/s
        SlurmctldPidFile={folder}/controller.pid
        SlurmdPidFile={folder}/node.pid
        ProctrackType=proctrack/linuxproc
        SelectType=select/cons_tres
        SelectTypeParameters=CR_CPU
        SlurmdParameters=config_overrides
        NodeName={name} NodeAddr=127.0.0.1 CPUs=2
        PartitionName=all Nodes={name} Default=YES
    """)
    device.variables["SLURM_CONF"] = str(folder / "slurm.conf")
    files = [f"--{kind}-file={folder}/munge.{kind}" for kind in ("key", "pid", "seed")]
    _start(device, "munged", "-F", "-f", f"--socket={folder}/munge.socket", *files)
    wait_for((folder / "munge.socket").exists, "munged listens", device)
    _start(device, "slurmctld", "-D", port=6817)
    _start(device, "slurmd", "-D", port=6818)
    return ["slurm", *ssh(device)[1:]]


def dask(device):
    address = f"tcp://{device.host.address}:8786"
    _start(device, sys.executable, "-m", "dask", "scheduler", "--no-dashboard", "--host", address, port=8786)
    _start(device, sys.executable, "-m", "dask", "worker", address, "--nthreads", 2, "--no-dashboard", "--no-nanny")
    return ["dask", address]


def ray(device):
    options = (
        "--head --block --num-cpus 2 --include-dashboard false --disable-usage-stats --object-store-memory 80000000"
    )
    os.environ.update(RAY_AUTH_MODE="token", RAY_AUTH_TOKEN=os.urandom(32).hex())  # also for its clients
    options += " --num-gpus 2"
    device.variables |= {"CUDA_VISIBLE_DEVICES": "0,1", "RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO": "0"}
    device.variables["RAY_TMPDIR"] = "/tmp"  # its sockets need short paths
    command = Path(sys.executable).with_name("ray"), "start", "--node-ip-address", device.host.address
    _start(device, *command, *options.split())
    wait_for(lambda: "runtime started" in device.read_log(), "Ray is up", device, patience_s=120)
    return ["ray", f"{device.host.address}:6379"]
