"""Prepares a job's files, and decides whether its shell command can run without another Snakemake around it.

Starting Snakemake takes seconds, and it examines files that differ in every run, so its result can never be cached.
Only this module uses parts of Snakemake beyond the plugin interface.
"""

import os
import re
import shlex
from pathlib import Path
from typing import Any, Final

import snakemake
from packaging.requirements import Requirement
from snakemake.shell import shell
from snakemake_interface_common.exceptions import WorkflowError

from meshwit.extras import EXTRAS, install_command

COMMAND_BYTES_MAX: Final = 100_000
"""Snakemake passes a longer command to its shell as a file."""
_THREAD_VARIABLES: Final = (
    *(f"{library}_NUM_THREADS" for library in ("OMP", "GOTO", "OPENBLAS", "MKL", "NUMEXPR")),
    "VECLIB_MAXIMUM_THREADS",
)
_TEMPORARY_VARIABLES: Final = ("TMPDIR", "TMP", "TEMPDIR", "TEMP")
_NEEDS_PROCESS: Final = re.compile(r"<TBD>|/dev/tty|/fd/\d")
"""A value that Snakemake computes only in the job, or a path that `meshwit exec` would take for one of its own."""


def check_version() -> None:
    """Raise WorkflowError unless this Snakemake is supported. The plugin is also installed without the extra."""
    if not Requirement(EXTRAS["snakemake"][0]).specifier.contains(snakemake.__version__, prereleases=True):
        raise WorkflowError(
            f"meshwit does not support Snakemake {snakemake.__version__}: {install_command('snakemake')}"
        )


def find_shell_command(job: Any, workflow: Any) -> str:
    """A line that does what the local executor does for a job; empty if only Snakemake can.

    It names an absolute path, so it runs in a file view or in the folder itself, but never in a copy.
    """
    if job.is_group() or not _has_literal_command(job.rule, workflow) or _needs_snakemake(job, workflow):
        return ""
    try:
        resources = job.rule.expand_resources(job.wildcards_dict, job.input, job.attempt)
        program = resources.get("shell_exec") or shell.get_executable() or "/bin/sh"
        code = job.format_wildcards(job.rule.shellcmd, resources=resources)
        code = f"{shell._get_process_prefix(program)} {code} {shell._process_suffix}".strip()
    except Exception:  # the job reports a mistake in its rule, and works even if these internals have changed
        return ""
    variables = dict.fromkeys(_THREAD_VARIABLES, str(job.threads))
    if folder := resources.get("tmpdir"):
        os.makedirs(folder, exist_ok=True)
        variables |= dict.fromkeys(_TEMPORARY_VARIABLES, folder)
    assignments = " ".join(f"{name}={shlex.quote(value)}" for name, value in variables.items())
    line = f"cd {shlex.quote(os.getcwd())} && {assignments} exec {shlex.join([program, '-c', code])}"
    return "" if len(os.fsencode(line)) > COMMAND_BYTES_MAX or _NEEDS_PROCESS.search(line) else line


def _has_literal_command(rule: Any, workflow: Any) -> bool:
    """Whether the command that Snakemake prints is the one that it runs.

    It is not if an expression computes it, or if its names mean something else in the rule, as in a module.
    """
    return (
        isinstance(rule.shellcmd, str)
        and rule.shellcmd in rule.run_func.__code__.co_consts
        and rule.run_func.__globals__ is workflow.globals
        and not re.search(r"\{(name|rulename)\b", rule.shellcmd)
    )


def _needs_snakemake(job: Any, workflow: Any) -> bool:
    rule = job.rule
    has_software = rule.conda_env or rule.container_img or rule.env_modules
    return bool(
        job.is_shadow
        or job.benchmark
        or (has_software and workflow.deployment_settings.deployment_method)
        or workflow.workflow_settings.cache is not None
        or workflow.remote_execution_settings.precommand
        or any(file.is_storage or file.flags.get("update") for file in (*job.input, *job.output, *job.log))
    )


def prepare_files(job: Any, workflow: Any, *, runs_snakemake: bool) -> None:
    """Remove a job's earlier outputs, and create the folders for its new ones. Raises OSError and Snakemake's errors.

    If the jobs did that themselves, those that share a folder would conflict, and be repeated.
    """
    for member in _list_members(job):
        workflow.async_run(_clear_outputs(member))
        if runs_snakemake and member.rule.script:
            os.makedirs(".snakemake/scripts", exist_ok=True)


def protect_updated_files(job: Any, workflow: Any) -> None:
    """Back up the `update()` outputs of a failed job again. Raises OSError.

    The job has used up its own backups, or has made none, and this process deletes each output that it cannot restore.
    """
    for file in (file for member in _list_members(job) for file in member.output if file.flags.get("update")):
        workflow.persistence.restore_output(Path(file))
        if os.path.exists(file):
            workflow.persistence.backup_output(Path(file))


def _list_members(job: Any) -> list[Any]:
    return list(job.jobs) if job.is_group() else [job]


async def _clear_outputs(job: Any) -> None:
    await job.check_protected_output()
    await job.remove_existing_output()
    for file in filter(None, (*job.output, *job.log, job.benchmark)):
        if not file.is_storage:
            os.makedirs(os.path.dirname(file) or ".", exist_ok=True)
