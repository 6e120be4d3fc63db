"""`meshwit cluster`: start peers on an existing cluster while work is waiting."""

import json
import secrets
import shlex
from typing import Annotated, cast, get_args

import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, report_errors
from meshwit.client import console
from meshwit.client.clusters.cluster_commands import add_cluster, all_clusters, is_supervised, remove_cluster
from meshwit.client.clusters.cluster_files import ClusterKind, ClusterSettings
from meshwit.client.errors import CommandError
from meshwit.model.durations import parse_duration

app = CommandLine(no_args_is_help=True)


@app.group()
def cluster() -> None:
    """Start peers on a Slurm, Dask or Ray cluster, or over ssh, while your jobs wait for slots."""


@app.command("add")
def add(
    kind: Annotated[str, Argument("KIND", "slurm, dask, ray or ssh.")],
    addresses: Annotated[list[str] | None, Argument("ADDRESS", "A login host, a scheduler, or ssh hosts.")] = None,
    name: Annotated[str, Option(metavar="NAME", help="Name of the cluster; by default its kind.")] = "",
    peers_max: Annotated[
        int, Option("--max", min=0, max=200, metavar="N", help="Maximum peers; by default 4, or all hosts.")
    ] = 0,
    slots: Annotated[int, Option(min=0, metavar="N", help="Cores per peer; by default 1, or all of a host.")] = 0,
    time: Annotated[str, Option(metavar="TIME", help="The wall time of each peer.")] = "1h",
    idle: Annotated[str, Option(metavar="TIME", help="A peer leaves after this time without work.")] = "2m",
    python: Annotated[str, Option(metavar="PATH", help="An interpreter on the nodes that has meshwit.")] = "",
    setup: Annotated[str, Option(metavar="COMMAND", help="Bash command to run first: 'module load python'.")] = "",
    ssh: Annotated[str, Option(metavar="COMMAND", help="The ssh client with its options.")] = "ssh",
    sbatch: Annotated[str, Option(metavar="OPTIONS", help="Extra sbatch options: '--partition=gpu --mem=8G'.")] = "",
    gpus: Annotated[int, Option(min=0, metavar="N", help="GPUs that each peer reserves from Ray or Slurm.")] = 0,
) -> None:
    """Add a cluster, and start one peer there as a trial. Its peers count as your own devices."""
    if kind not in get_args(ClusterKind):
        raise CommandError(f"the kind is one of {', '.join(get_args(ClusterKind))}, not {kind}")
    try:
        settings = ClusterSettings(
            kind=cast(ClusterKind, kind),
            name=name or kind,
            tag=secrets.token_hex(4),
            addresses=addresses or [],
            peers_max=peers_max,
            slots=slots,
            wall_s=parse_duration(time, "--time"),
            idle_s=parse_duration(idle, "--idle"),
            python=python,
            setup=setup,
            ssh=shlex.split(ssh),
            sbatch=shlex.split(sbatch),
            gpus=gpus,
        )
    except ValueError as error:
        raise CommandError(str(error)) from None
    with report_errors(False):
        add_cluster(settings)


@app.command("list")
def list_clusters(as_json: AsJson = False) -> None:
    """Show the clusters, their peers and their last errors."""
    found = [(settings, each.status(), is_supervised(each)) for each in all_clusters() if (settings := each.settings())]
    if as_json:
        rows = [
            msgspec.to_builtins(settings) | msgspec.to_builtins(status) | {"is_active": on}
            for settings, status, on in found
        ]
        console.show(json.dumps({"clusters": rows}))
        return
    for settings, status, is_active in found:
        state = (
            f"{len(status.peers)} of at most {settings.peers_max} peers" if is_active else "off until the peer starts"
        )
        state = f"stopped after {status.failures} failures: remove it and add it again" if status.is_stopped else state
        console.show(f"{settings.name} ({' '.join([settings.kind, *settings.addresses])}): {state}")
        for name, text in (status.peers | ({"last error": status.error} if status.error else {})).items():
            console.show(f"  {name}: {text}")
    if not found:
        console.say("there are no clusters; see `meshwit cluster add --help`")


@app.command("remove")
def remove(name: Annotated[str, Argument("NAME", "The cluster.")]) -> None:
    """End a cluster's peers and forget it. Their running tasks start again on other devices."""
    remove_cluster(name)
    console.show(f"{name} is removed")
