"""Finds the folder of a job that was submitted earlier."""

from __future__ import annotations

from pathlib import Path

from meshwit.files.older_files import JobFolder
from meshwit.peer.control.job_names import JobLister
from meshwit.peer.control.views import JobView
from meshwit.peer.protocol.job_script import JobScript


def folder_here(job: JobView, script: JobScript | None, peer: JobLister) -> JobFolder | None:
    """The folder of a job that was submitted on this device. Raises PeerError."""
    if script is None or not script.folder or not any(one.me and one.name == job.submitter for one in peer.peers()):
        return None
    return JobFolder(Path(script.folder), job.started)
