"""The Program controller: runs any installed program, on any device."""

from typing import TYPE_CHECKING

from meshwit.environments.descriptions import BUILT_PYTHON_VARIABLE
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Bool, Double, Map, Object, String, StringCollection
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.requirements.allowed_functions import RUNS_CODE
from meshwit.workspace.file_view.availability import ViewAccess

if TYPE_CHECKING:
    from meshwit.plugins.programs import python_runs, script_runs
    from meshwit.programs import execution, run_host
else:
    python_runs = lazy_module("meshwit.plugins.programs.python_runs")
    script_runs = lazy_module("meshwit.plugins.programs.script_runs")
    execution = lazy_module("meshwit.programs.execution")
    run_host = lazy_module("meshwit.programs.run_host")


class Programs(Controller):
    """Installed programs, such as ffmpeg or a solver."""

    prefix = "Program"
    script_hints = Hints(synonyms={"Program.Run": "shell subprocess popen"})

    @activity(local=True, effect=True, computes=True, runs_program=True, requires=RUNS_CODE)
    def Run(
        self,
        context: Context,
        command: String,
        values: Object | None = None,
        collect: Map | None = None,
        include: StringCollection | None = None,
        input: String = "",
        timeout: Double = 0.0,
        local: StringCollection | None = None,
        cache: Bool = False,
        cacheBy: String = "",
        live: StringCollection | None = None,
    ) -> Map:
        """Runs a shell command in the job's folder, as `meshwit each` does, and applies its changes.

        `values` replaces `{}` in the command; a Map replaces `{name}`, and a collection `{1}`, `{2}`. They are quoted
        for the shell. `collect: Map(drag: "Cd = (.+)")` reads values from the output, `include` sends further files,
        `input` is the standard input, `timeout` is in seconds, and `local` names paths that are each device's own.
        `cache: true` restores an earlier result if nothing that it read has changed. `cacheBy: "content"` does so
        even if files have new times. `live` names logs and checkpoints, which arrive while the command runs.

        Returns the entries of a Map of values, the collected values, `exit_code`, `seconds`, `device`, `stdout` and
        `stderr`. A failed run gives a warning, not an error.
        """
        call = script_runs.ScriptRun(command, values, collect, include, input, timeout, local, cache, cacheBy, live)
        return script_runs.run_call(call, context, _host(context))

    @activity(local=True, effect=True, computes=True, runs_program=True, requires=RUNS_CODE)
    def RunInput(self, context: Context, plan: Object, input: Object) -> Map:
        """Runs the command of a detached or scheduled `meshwit each` for one input. Scripts use `Program.Run`."""
        return script_runs.run_input(context, _host(context))

    @activity(runs_program=True, requires=RUNS_CODE)
    def Execute(self, context: Context, request: Object) -> Object:
        """Runs a request that `meshwit each` or `meshwit-cc` has prepared. Scripts use `Program.Run`."""
        if BUILT_PYTHON_VARIABLE in context.variables and context.own and context.is_remote:
            return python_runs.execute_with_python(request, _host(context))
        return execution.execute(request, _host(context))[1]


def _host(context: Context) -> run_host.RunHost:
    if not (context.own or context.pickles or context.may_run_programs):
        raise PermissionError("this device does not run the programs of other people")
    return run_host.RunHost(
        context.device,
        context.blobs,
        context.cache,
        is_home=not context.is_remote,
        variables=context.variables,
        is_own=context.own,
        view_access=context.view_access and ViewAccess(*context.view_access),
    )
