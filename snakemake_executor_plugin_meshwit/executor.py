"""Runs each job of a workflow through one process of `meshwit exec`."""

import os
import shlex
import subprocess
import sys
import threading
import time
from typing import TYPE_CHECKING, Any, Final

from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.executors.base import SubmittedJobInfo
from snakemake_interface_executor_plugins.executors.real import RealExecutor
from snakemake_interface_executor_plugins.settings import ExecMode

from meshwit.lazy import lazy_module
from meshwit.programs.run_cache.cache_modes import check_mode
from snakemake_executor_plugin_meshwit.settings import ExecutorSettings

if TYPE_CHECKING:
    from snakemake_executor_plugin_meshwit import job_preparation, placement, workflow_summary
else:
    job_preparation, placement = lazy_module(f"{__package__}.job_preparation"), lazy_module(f"{__package__}.placement")
    workflow_summary = lazy_module(f"{__package__}.workflow_summary")

CANCEL_S: Final = 10.0
"""How long cancelled jobs have to end before they are killed."""


class Executor(RealExecutor):
    """A thread waits for each job. A `RemoteExecutor` would poll, which delays every stage of a workflow."""

    def __post_init__(self) -> None:
        if os.name != "posix":
            raise WorkflowError("the meshwit executor needs Linux or macOS: on Windows, use WSL")
        if self.workflow.remote_execution_settings.immediate_submit:
            raise WorkflowError("the meshwit executor does not support --immediate-submit")
        job_preparation.check_version()
        self._settings = self.executor_settings or ExecutorSettings()
        try:
            self._cache_by = check_mode(self._settings.cache_by)
        except ValueError as reason:
            raise WorkflowError(f"--meshwit-cache-by: {reason}") from None
        self._summary = workflow_summary.WorkflowSummary()
        self._devices = placement.WorkflowDevices(self._settings.requires or "")
        self._running: dict[subprocess.Popen[bytes], threading.Thread] = {}
        self._is_cancelled = False
        for notice in self._devices.list_notices():
            self.logger.warning(f"meshwit: {notice}")

    def run_job(self, job: Any) -> None:
        """Start a job. One that cannot start fails by itself, so that `--keep-going` applies."""
        submitted = SubmittedJobInfo(job)
        try:
            options = self._devices.choose_options(job)
            if shell_command := job_preparation.find_shell_command(job, self.workflow):
                options += ["--cache"] if self._settings.cache else []
                options += ["--cache-by", self._cache_by] if self._cache_by else []
            command = shell_command or self.format_job_exec(job)
            job_preparation.prepare_files(job, self.workflow, runs_snakemake=not shell_command)
            self.report_job_submission(submitted)  # writes markers, which must not change under the running job
            process = subprocess.Popen(
                [sys.executable, "-P", "-m", "meshwit", "exec", "--group", *options, command],
                stdin=subprocess.DEVNULL,
                env=os.environ | dict(self.envvars()) | self._summary.add_job(),
            )
        except (OSError, ValueError) as reason:
            self._fail(submitted, f"meshwit cannot start it: {reason}")
            return
        waiter = self._running[process] = threading.Thread(target=self._await, args=(process, submitted), daemon=True)
        waiter.start()

    def _await(self, process: subprocess.Popen[bytes], submitted: SubmittedJobInfo) -> None:
        try:
            status = process.wait()
            if self._is_cancelled:
                return
            if status:
                self._fail(submitted, f"exit code {status}" if status > 0 else f"killed by signal {-status}")
            else:
                self.report_job_success(submitted)
        except Exception as reason:
            self.workflow.scheduler.executor_error_callback(reason)
        finally:
            del self._running[process]

    def _fail(self, submitted: SubmittedJobInfo, message: str) -> None:
        job_preparation.protect_updated_files(submitted.job, self.workflow)
        self.report_job_error(submitted, msg=message)

    def cancel(self) -> None:
        """Stop all jobs. Their outputs stay marked as incomplete."""
        self._is_cancelled = True
        running, deadline = self._running.copy(), time.monotonic() + CANCEL_S
        for process in running:
            process.terminate()
        for process, waiter in running.items():
            waiter.join(max(0.0, deadline - time.monotonic()))
            process.kill()
        self.shutdown()

    def shutdown(self) -> None:
        """Wait for all jobs, and sum them up."""
        for waiter in self._running.copy().values():
            waiter.join()
        for line in self._summary.take_lines():
            self.logger.info(f"meshwit: {line}")

    # --- the command that starts Snakemake on a device ---------------------------------------------------------------

    @property
    def cores(self) -> int | None:
        """The limit of `--cores`, if any."""
        cores: int | None = self.workflow.resource_settings.cores
        return None if cores == sys.maxsize else cores

    def get_job_args(self, job: Any, **_: Any) -> str:
        """A job has the same `threads` on every device."""
        return str(super().get_job_args(job, cores=self.cores or max(1, job.threads)))

    def get_job_exec_prefix(self, job: Any) -> str:
        """A `workdir:` in the Snakefile is relative to this folder."""
        return f"cd {shlex.quote(str(self.workflow.workdir_init))}"

    def additional_general_args(self) -> str:
        """This process prints the job and the progress."""
        return "--quiet progress rules host"

    def get_python_executable(self) -> str:
        """The view has it on every device."""
        return shlex.quote(sys.executable)

    def get_exec_mode(self) -> Any:
        """As on a cluster."""
        return ExecMode.REMOTE
