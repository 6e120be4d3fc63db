"""`python -m meshwit.client.delivery PROFILE JOB`: the process that a peer starts to deliver a job."""

import contextlib
import sys
from pathlib import Path

from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.kinds import deliver_home
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.errors import CommandError
from meshwit.peer.control import runtime_file
from meshwit.peer.control.api import PeerError


def main(profile: Path, job_id: str) -> str | None:
    """Deliver a job. Returns the error, if any; the peer then tries again later."""
    if (runtime := runtime_file.read(profile)) is None:
        return "the peer is not running"
    job = None
    try:
        deliver_home(job := RecordedJob(ControlClient(profile, runtime), job_id))
    except (CommandError, PeerError, OSError) as reason:
        with contextlib.suppress(PeerError):
            if job is not None:
                job.confirm(problem=str(reason))
        return str(reason)
    return None


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2]))
