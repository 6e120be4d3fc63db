"""Check user-typed scripts and parse their parameters."""

from __future__ import annotations

import fnmatch
from collections.abc import Container
from pathlib import Path

from meshwit.files.blob_store import BlobStore
from meshwit.lang.check.checker import compile_script, try_compile
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.diagnostic_output import to_json
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.lines import LineIndex
from meshwit.lang.offer import Offer
from meshwit.lang.parameter_binding import bind_parameters, named_job
from meshwit.lang.parameter_parsing import parse_parameter, usage_text
from meshwit.lang.runtime.missing_modules import find_missing_modules, require_modules
from meshwit.lang.types import ScriptType
from meshwit.model.job_options import limited_guest
from meshwit.peer.control.api import PeerError, Submission
from meshwit.peer.control.browser.uploads import upload_folder, uploaded_files
from meshwit.peer.control.job_views import CheckedScript, ParameterView, TypedJob, TypedJobView, TypedScript


def check_typed_script(asked: TypedScript, offer: Offer, elsewhere: Container[str] = ()) -> CheckedScript:
    """A script's errors, jobs and parameters. Other devices can run the controllers in `elsewhere`."""
    script, found = try_compile(asked.text, offer, asked.filename)
    if script is not None:
        found = [*find_missing_modules(script, elsewhere), *found]
    index = LineIndex(asked.text)
    diagnostics = [to_json(each, asked.text, asked.filename, index=index) for each in found]
    return CheckedScript(diagnostics, _jobs(script, offer) if script is not None else [])


def _jobs(script: CompiledScript, offer: Offer) -> list[TypedJobView]:
    return [
        TypedJobView(
            name,
            [
                ParameterView(
                    parameter.name,
                    parameter.type,
                    not parameter.optional,
                    usage_text(parameter, offer.types.get(parameter.type)),
                )
                for parameter in job.parameters
            ],
        )
        for name, job in script.jobs.items()
    ]


def make_submission(asked: TypedJob, offer: Offer, blobs: BlobStore, elsewhere: Container[str] = ()) -> Submission:
    """Build a submission from the typed values, reading any files. Raises PeerError."""
    folder = Path(asked.folder)
    if asked.folder and not (folder.is_absolute() and folder.is_dir()):
        raise PeerError(f"there is no folder {asked.folder}", "use an absolute path, or leave it empty")
    try:
        script = compile_script(asked.text, offer, asked.filename)
        job = named_job(script, asked.job or None)
        require_modules(script, elsewhere, job.name)
        types = {each.name: offer.types[each.type] for each in job.parameters}
        named = next((name for name in asked.parameters if name in types and types[name].media), None)
        if named is not None and not (asked.files or asked.upload):
            raise PeerError(f"`{named}` is a file: this link gives no access to those of this device")
        values = {
            name: _value(text, types[name], asked) if name in types else text for name, text in asked.parameters.items()
        }
        arguments = bind_parameters(job, (), values, offer, blobs)
    except ScriptError as error:
        raise PeerError(f"the script has errors: {error.diagnostics[0].message}") from None
    except ValueError as reason:  # includes ParameterError
        raise PeerError(str(reason)) from None
    is_own_upload = asked.upload and not limited_guest(asked)
    # With its folder in the name, a script can be started again as it was.
    return Submission(
        text=asked.text,
        filename=str(folder / asked.filename) if asked.folder else asked.filename,
        job=job.name,
        arguments=arguments,
        queue=asked.queue,
        guest=asked.guest,
        full_access=asked.full_access,
        roots=(folder,) if asked.folder else (upload_folder(asked.upload, asked.guest),) if is_own_upload else (),
    )


def _value(text: str, kind: ScriptType, asked: TypedJob) -> object:
    if not (asked.upload and kind.media):
        return parse_parameter([[text]], kind)
    files = uploaded_files(upload_folder(asked.upload, asked.guest))
    found = [files[text]] if text in files else [files[each] for each in fnmatch.filter(files, text)]
    if kind.name.endswith("Collection") and found:
        return found
    if len(found) != 1:
        raise PeerError(f"{text} names {len(found)} of the uploaded files")
    return found[0]
