"""Hints for out-of-scope variables, declared in a closed block or another job."""

from functools import cached_property

from meshwit.lang.check.findings import Findings
from meshwit.lang.check.scope import Scopes
from meshwit.lang.syntax import tree


class ScriptJobs(dict[str, tree.JobNode]):
    """The jobs of a script by name; complete before the first is checked."""

    @cached_property
    def declared(self) -> dict[str, list[tuple[str, tree.ParameterNode | tree.DeclarationNode]]]:
        """By the name of a variable: the jobs that declare it outside of all blocks, each with its declaration."""
        found: dict[str, list[tuple[str, tree.ParameterNode | tree.DeclarationNode]]] = {}
        for name, job in self.items():
            for one in (*job.parameters, *job.body.statements):
                if isinstance(one, tree.ParameterNode | tree.DeclarationNode):
                    found.setdefault(one.name.text, []).append((name, one))
        return found


class ScopeHints:
    """Searches this job's earlier variables and the other jobs."""

    def __init__(self, scopes: Scopes, jobs: ScriptJobs, findings: Findings) -> None:
        self.scopes = scopes
        self.jobs = jobs
        self.findings = findings

    def help(self, name: str) -> str:
        """The hint for a name; empty if no such variable exists anywhere."""
        ended = self.scopes.first_named.get(name)
        if ended is not None:
            found = self.findings.found
            found[:] = [one for one in found if one.code != "WIT903" or self.findings.text[slice(*one.span)] != name]
            return f"it ended with its block: write `{ended.type}:{name};` before that, and `{name} = …;` in it"
        for job, mine in self.jobs.declared.get(name, ()):
            where = f"it belongs to the job `{job}`"
            return f"{where}: make it a parameter here, `{mine.type.text}:{name}`, and pass it in the call"
        return ""

    def assigned(self, name: str, value: str) -> str:
        """What to do about an assignment to a variable of another job, whose value stays as it is."""
        for job, mine in self.jobs.declared.get(name, ()):
            if isinstance(mine, tree.DeclarationNode):
                return f"`{name}` belongs to the job `{job}`: `Return({value});` here, and assign it there"
        return ""
