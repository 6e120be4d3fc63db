"""Decide which jobs an installation would break. Core."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from meshwit.model.display_text import one_line
from meshwit.peer.control.views import RUNS, SCHEDULED, UNFINISHED, JobView, PeerView
from meshwit.peer.jobs.installation.messages import DependentJob, PackageReport
from meshwit.plugins.builds import builds_differ
from meshwit.plugins.packages import ControllerPackage, can_run, package_of


def list_dependent_jobs(
    reports: Mapping[str, PackageReport], peers: Sequence[PeerView], views: Iterable[JobView]
) -> list[DependentJob]:
    """The reported jobs, each once, and the scripts of peers that did not report, which may use all that they have."""
    found = {job.id or job.label + job.submitter: job for report in reports.values() for job in report.jobs}
    silent = {peer.name: peer for peer in peers if peer.state == "alive" and peer.id not in reports}
    for view in views:
        if view.id in found:  # only its leader knows that it is paused
            found[view.id] = msgspec.structs.replace(found[view.id], state=view.state)
        elif view.state in RUNS and view.kind in ("", "script") and not view.program and view.leader in silent:
            software = _list_versions(silent[view.leader])
            found[view.id] = DependentJob(view.id, view.label, view.state, view.submitter, software)
    return [job for job in found.values() if job.state in UNFINISHED]


def plan_installation(
    new: Mapping[str, ControllerPackage], devices: Sequence[PeerView], jobs: Iterable[DependentJob]
) -> tuple[list[PeerView], list[DependentJob]]:
    """Return the devices on which to install, and the jobs that must end first.

    Even the same build interrupts a running job. So its devices are left alone, and the others catch up meanwhile.
    """
    jobs = [job for job in jobs if any(_serves(device, job, new) for device in devices)]
    blocking = [job for job in jobs if not _accepts(job, new)]
    running = [job for job in jobs if job.state in RUNS]
    return [device for device in devices if not any(_serves(device, job, new) for job in running)], blocking


def has_build(device: PeerView, new: Mapping[str, ControllerPackage]) -> bool:
    """True if a device is known to have loaded these packages."""
    versions = _list_versions(device)
    return all(
        name in device.builds
        and not builds_differ(device.builds[name], package.build)
        and versions.get(name, package.version) == package.version
        for name, package in new.items()
    )


def describe_blocking(jobs: Iterable[DependentJob]) -> Iterator[str]:
    """One line for each job."""
    for job in jobs:
        state = f"{job.state}, submitted on {job.submitter}"
        yield one_line(f"{job.id}  {job.label or 'a job of another person'} ({state})".strip(), 200)


def _serves(device: PeerView, job: DependentJob, new: Mapping[str, ControllerPackage]) -> bool:
    """Whether a device has a package that would be replaced, and could lead the job or work for it."""
    versions = _list_versions(device)
    for name in new.keys() & job.software.keys() & {*versions, *device.builds}:
        wanted = job.software[name]
        version = versions.get(name, wanted)  # a device that cannot run the controllers names only its build
        is_other = builds_differ(device.builds.get(name, ""), job.builds.get(name, ""))
        if (version == wanted and not is_other) or (version != wanted and can_run(version, wanted)):
            return True
    return False


def _accepts(job: DependentJob, new: Mapping[str, ControllerPackage]) -> bool:
    """Whether a job can go on with the new packages. One that has not begun takes any compatible version."""
    used = [(new[name], job.software[name], job.builds.get(name, "")) for name in new.keys() & job.software.keys()]
    if job.state == SCHEDULED:
        return all(can_run(package.version, version) for package, version, _ in used)
    return all(one.version == version and build and not builds_differ(one.build, build) for one, version, build in used)


def _list_versions(device: PeerView) -> dict[str, str]:
    return {package_of(reference): version for reference, version in device.controllers.items()}
