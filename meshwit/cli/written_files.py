"""Fetches the files that a job from the dashboard has written in its copy of an upload, or says where they are."""

from pathlib import Path

from meshwit.cli.result_options import ResultOptions
from meshwit.client import console
from meshwit.client.connection.control_client import ControlClient, NoAnswerError
from meshwit.client.jobs.result_files import ResultOwner, write_files
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.display_text import count_text, sanitize
from meshwit.peer.control.job_views import WrittenFiles
from meshwit.peer.control.views import JobView


def fetch_written(
    client: ControlClient, view: JobView, options: ResultOptions, owner: ResultOwner, *, has_written: bool
) -> list[str]:
    """Copy the files to `--out`, and return the errors. They can have any name, so there is no default for it.

    Args:
        has_written: the job has reported that it wrote files in its folder.
    """

    def say(text: str) -> None:
        if not options.quiet:
            console.say(sanitize(text))

    if view.kind or view.program:  # their files are delivered
        return []
    try:
        written = client.call(f"jobs/{view.id}/written", WrittenFiles)
        is_elsewhere = has_written and view.submitter_id not in ("", client.mesh().me.id)
    except NoAnswerError as reason:  # the job was followed to its end through another peer
        return [f"cannot ask for the files that it wrote: {reason}"] if has_written and options.given_out else []
    if is_elsewhere:
        say(f"the files that it wrote are in its folder on {view.submitter}; there, see: meshwit result {view.id}")
    if not written.files or options.only:
        return []
    files = count_text(len(written.files), "file")
    if (out := options.given_out) is None:
        say(f"it wrote {files} in {written.folder}; to fetch them: meshwit result {view.id} --out FOLDER")
        return []
    store, blobs, errors = BlobStore(user_folder()), {}, []
    for file in written.files:
        try:
            blobs[out / file.path] = store.put_file(Path(written.folder, file.path))
        except OSError as reason:
            errors.append(f"cannot fetch {file.path} from {written.folder}: {reason.strerror or reason}")
    saved = write_files(blobs, out, owner)
    for path, own in saved.moved.items():
        say(f"your own file {path} is {own.name} now")
    for path, other in saved.diverted.items():
        say(f"{path} is newer and stays; the job's version is {other.name}")
    say(f"copied {count_text(saved.written, 'file')} that it wrote to {out}")
    return errors + saved.errors
