"""Turns the threads and resources of a job into options of `meshwit exec`."""

from typing import Any, Final

from snakemake_interface_common.exceptions import WorkflowError

from meshwit.client.connection.control_client import first_peer
from meshwit.client.file_view_offer import choose_terms, list_copying
from meshwit.model.display_text import one_line
from meshwit.model.job_options import TITLE_CHARS_MAX
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import PeerView
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.installed_programs import expand_program_names, undecided_conditions
from meshwit.requirements.resources import Resources

GPU_RESOURCES: Final = ("gpu", "gpus", "nvidia_gpu")
"""The names that workflows use for other executors."""
MEMORY_SHARE_MAX: Final = 0.8
"""A job reserves at most this share of a device's memory. Workers refuse more than nine tenths."""


class WorkflowDevices:
    """The devices that meet a workflow's requirement. Raises WorkflowError if that is invalid, or no peer runs."""

    def __init__(self, requires: str) -> None:
        self._requires = requires
        try:
            choose_terms(requires, _list_members())
        except ValueError as reason:
            raise WorkflowError(f"--meshwit-requires: {reason}") from None

    def list_notices(self) -> list[str]:
        """Why devices get no jobs."""
        members = _list_members()
        if (terms := choose_terms(self._requires, members)) is None:
            return ["all jobs run on this device, since it offers no file view"]
        return [
            f"{name} gets no jobs: {why}" for name, why in list_copying(self._requires, members, terms.arch).items()
        ]

    def choose_options(self, job: Any) -> list[str]:
        """The options for a job. Raises ValueError for an invalid resource.

        Snakemake runs a job on one machine even if it declares more cores or memory than that has. So a job that fits
        nowhere reserves what the largest device can give.
        """
        requires = _join(self._requires, job.resources.get("meshwit_requires"))
        gpus = max(_read_amount(job, name) for name in GPU_RESOURCES)
        wanted = _read_amount(job, "mem_mb") * 10**6, max(1, job.threads)
        offers = (
            (min(wanted[0], _offered_memory(member)), min(wanted[1], member.slots))
            for member in _list_usable(requires, gpus)
        )
        memory, cores = max(offers, default=wanted)
        title = one_line(f"snakemake {job.name} {next(iter(job.output), '')}", TITLE_CHARS_MAX)
        options = {
            "title": title,
            "requires": requires,
            "cores": cores,
            "memory": memory and f"{memory}B",
            "gpus": gpus,
        }
        return [f"--{name}={value}" for name, value in options.items() if value]


def _list_members() -> list[PeerView]:
    try:
        if (peer := first_peer()) is None:
            raise WorkflowError("the meshwit executor needs a running peer: start it with `meshwit up`")
        return peer.peers()
    except PeerError as error:
        raise WorkflowError(f"meshwit: {error.message}; {error.hint}") from None


def _list_usable(requires: str, gpus: int) -> list[PeerView]:
    members = [member for member in _list_members() if member.state == "alive"]
    terms = choose_terms(requires, members)
    copying = list_copying("", members, terms.arch) if terms else {member.name: "" for member in members}
    known = {name for member in members for name in member.capabilities}
    requirement = parse_requirement(_join(requires, Resources(gpus=gpus).requirement))
    requirement = expand_program_names(requirement, known.__contains__)
    return [
        member
        for member in members
        if member.slots
        and (member.me or member.name not in copying)
        and undecided_conditions(requirement, {**member.capabilities, "home": member.me, "mine": True}) is not None
    ]


def _offered_memory(member: PeerView) -> int:
    memory = member.capabilities.get("memory")
    return int(MEMORY_SHARE_MAX * memory) if isinstance(memory, int) else 0


def _join(*requirements: str | None) -> str:
    return " and ".join(f"({requirement})" for requirement in requirements if requirement)


def _read_amount(job: Any, name: str) -> int:
    amount = str(job.resources.get(name) or 0)
    if amount == "<TBD>":  # it depends on a file that its group has yet to write
        return 0
    if not amount.isdecimal():
        raise ValueError(f"the resource {name} must be a whole number, not {amount!r}")
    return int(amount)
