"""Check user-typed scripts and parse their parameters."""

from collections.abc import Container, Mapping
from pathlib import Path
from typing import Any

from meshwit.files.blob_store import BlobStore
from meshwit.lang.check.checker import compile_script, try_compile
from meshwit.lang.compiled_script import CheckedJob, CompiledScript
from meshwit.lang.diagnostic_output import to_json
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.lines import LineIndex
from meshwit.lang.offer import Offer
from meshwit.lang.parameter_binding import BoundValue, bind_parameters, named_job
from meshwit.lang.parameter_parsing import FileFinder, parse_named, usage_text
from meshwit.lang.runtime.missing_modules import find_missing_modules, require_modules
from meshwit.model.job_options import limited_guest
from meshwit.peer.control.api import PeerError, Submission
from meshwit.peer.control.browser.link_files import ProtectedPaths, UnprotectedFiles
from meshwit.peer.control.browser.uploads import upload_folder, uploaded_files
from meshwit.peer.control.job_views import CheckedScript, ParameterView, TypedJob, TypedJobView, TypedScript
from meshwit.plugins.file_access.parameter_files import LocalFiles, UploadedFiles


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


def make_submission(
    asked: TypedJob,
    earlier: Mapping[str, Any],
    offer: Offer,
    blobs: BlobStore,
    elsewhere: Container[str] = (),
    protected: ProtectedPaths | None = None,
) -> Submission:
    """Build a submission from the typed values and those of `asked.earlier`, reading any files. Raises PeerError.

    The job of a shared link cannot use the `protected` paths.
    """
    folder = Path(asked.folder)
    if asked.folder and not (folder.is_absolute() and folder.is_dir()):
        raise PeerError(f"there is no folder {asked.folder}", "use an absolute path, or leave it empty")
    if lost := ", ".join(f"`{name}`" for name in asked.kept if name not in earlier):
        raise PeerError(f"the earlier values of {lost} are no longer stored", "enter them again")
    upload = upload_folder(asked.upload, asked.guest) if asked.upload else None
    if upload is not None:
        uploaded_files(upload)
    try:
        files = _choose_files(asked, upload, protected)
        queue = asked.typed.apply_to(asked.queue)
        script = compile_script(asked.text, offer, asked.filename)
        job = named_job(script, asked.job or None)
        require_modules(script, elsewhere, job.name)
        values = {name: BoundValue(earlier[name]) for name in asked.kept} | _parse(asked.parameters, job, offer, files)
        arguments = bind_parameters(job, (), values, offer, blobs)
    except ScriptError as error:
        raise PeerError(f"the script has errors: {error.diagnostics[0].message}") from None
    except ValueError as reason:  # includes ParameterError
        raise PeerError(str(reason)) from None
    # With its folder in the name, a script can be started again as it was.
    return Submission(
        text=asked.text,
        filename=str(folder / asked.filename) if asked.folder else asked.filename,
        job=job.name,
        arguments=arguments,
        queue=queue,
        zone=asked.typed.zone,
        guest=asked.guest,
        full_access=asked.full_access,
        roots=(folder,) if asked.folder else (upload,) if upload and not limited_guest(asked) else (),
    )


def _choose_files(asked: TypedJob, upload: Path | None, protected: ProtectedPaths | None) -> FileFinder:
    """The files that parameters may name. Raises ValueError if the working folder is protected."""
    folder = Path(asked.folder) if asked.folder else None
    if protected is not None and folder is not None:
        protected.check(folder)
    if upload is not None or not asked.files:
        return UploadedFiles(upload)
    return LocalFiles(folder) if protected is None else UnprotectedFiles(LocalFiles(folder), protected)


def _parse(strings: Mapping[str, str], job: CheckedJob, offer: Offer, files: FileFinder) -> dict[str, object]:
    """Unknown names keep their text, so that binding reports them."""
    return dict(strings) | {
        each.name: parse_named(each, [[strings[each.name]]], offer.types, files)
        for each in job.parameters
        if each.name in strings
    }
