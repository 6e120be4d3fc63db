"""Checks the step that a leader sent, and makes what worker processes need to run its tasks.

Nothing that a leader sends chooses what is imported: a step names activities, and this peer's own registry says which
controllers provide them. Activities that touch the files of a device run for its own jobs only, or on files that
were sent with the task.
"""

import dataclasses
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.codec import Buffer, Codec, UnreadValue
from meshwit.lang.offer import Activity
from meshwit.model.job_variables import CallerEnvironment, current_environment
from meshwit.peer.policy.permissions import Permission, permissions_of
from meshwit.peer.policy.work_kinds import task_kinds
from meshwit.peer.protocol.package_versions import describe_mismatch
from meshwit.peer.protocol.tasks import OpenStep
from meshwit.plugins.packages import package_of
from meshwit.plugins.registry import Registry
from meshwit.pycall.caller_context import CallerContext, name_call_journal
from meshwit.requirements.allowed_functions import PICKLE, RUNS_CODE

ENVIRONMENTS_MAX: Final = 1000
"""Number of jobs whose environment is kept; those that opened a step most recently stay."""
OUTLINE_BYTES_MAX: Final = 1 << 20
"""Limits the size of a borrower's task without its captured values, because the peer reads it on its event loop."""
NO_PROGRAMS: Final = "this device does not run the programs of other people who use a dashboard link"
LOADING_ACTIVITIES: Final = frozenset({"Python.Call", "Python.CallPickled", "Python.CallStored"})
"""These only load modules and values until they call `CallLoading.end`."""


class _SentStep(msgspec.Struct):
    task: msgspec.Raw
    captured: msgspec.Raw


class StepRefusedError(Exception):
    """A step cannot run here, and why."""


class LeaderStanding(NamedTuple):
    """How the leader of a step relates to this device.

    Attributes:
        own: this peer leads it, for its owner.
        same_person: its leader has the same owner as this device, and leads it for that person.
        led_here: this peer leads it, for anyone.
        own_link: this peer leads it, for one of its shared links that has full access.
    """

    own: bool = False
    same_person: bool = False
    led_here: bool = False
    own_link: bool = False

    @property
    def is_owners(self) -> bool:
        """True if the step is the work of this device's owner, wherever it is led."""
        return self.own or self.same_person


class TaskSetup(msgspec.Struct, frozen=True):
    """The fields that `exec.pool` passes to worker processes, and the outermost activity's name for display.

    Attributes:
        tenant: the Python caller whose worker processes run it (see `exec.pool_dispatch`); may be empty.
        tasks_max: task limit per process; 0 for none.
        is_sandboxed: its leader may run code here only in a sandbox.
        runs_code: its tasks run whatever its leader chooses.
        runs_program: they start programs.
    """

    fields: dict[str, Any]
    activity: str
    tenant: str = ""
    tasks_max: int = 0
    is_sandboxed: bool = False
    runs_code: bool = False
    runs_program: bool = False


class StepAdmission:
    """Admits or refuses steps, and builds their setups.

    Args:
        codec: knows all types of the registry.
        software, builds: versions and builds of the packages that the registry's controllers come from.
        functions: packages whose functions tasks may call by name.
        pickles: tasks may bring pickles, which can run any code.
        bytes_of: bytes of a blob that is here. Raises OSError.
        package_change: see `plugins.packages.ChangeCheck`.
        has_sandbox: other people's code runs in the sandbox, and never outside it.
    """

    def __init__(
        self,
        codec: Codec,
        registry: Registry,
        software: Mapping[str, str],
        functions: Sequence[str],
        pickles: bool,
        bytes_of: Callable[[str], Buffer],
        package_change: Callable[[Sequence[str], str], str] = lambda *_: "",
        *,
        builds: Mapping[str, str] | None = None,
        has_sandbox: bool = False,
    ) -> None:
        self.device = ""
        """The name of this device."""
        self._codec = codec
        self._registry = registry
        self._software = software
        self._builds = builds or {}
        self._functions = list(functions)
        self._pickles = pickles and not has_sandbox
        self._has_sandbox = has_sandbox
        self._bytes_of = bytes_of
        self._package_change = package_change
        self._caller_environment: dict[str, CallerEnvironment] = {}

    def set_environment(self, job: str, environment: CallerEnvironment) -> None:
        """Apply a command's environment to later steps of a job led here, overriding earlier ones."""
        earlier = self._caller_environment.pop(job, environment)
        merged = CallerEnvironment(earlier.variables | environment.variables, environment.umask)
        # Jobs from one terminal have equal environments, and a copy for each would add up to megabytes.
        latest = next(reversed(self._caller_environment.values()), merged)
        self._caller_environment[job] = latest if latest == merged else merged
        if len(self._caller_environment) > ENVIRONMENTS_MAX:
            del self._caller_environment[next(iter(self._caller_environment))]

    def search_path(self, opened: OpenStep) -> str | None:
        """The `PATH` of whoever started a step that is led here; None if unknown."""
        if opened.calling is not None:
            return opened.calling.environment.get("PATH")
        return self._caller_environment.get(opened.job, CallerEnvironment()).variables.get("PATH")

    def variables_of(self, job: str) -> dict[str, str]:
        """The environment in which the programs of a script that is led here start."""
        return self._caller_environment.get(job, CallerEnvironment()).over(current_environment().variables)

    def runs_code(self, standing: LeaderStanding) -> bool:
        """True if such a leader may run any code here without a sandbox."""
        granted = permissions_of(is_self=standing.own, same_owner=standing.same_person, pickles_allowed=self._pickles)
        return Permission.SEND_PICKLES in granted

    def make(self, opened: OpenStep, buffers: Sequence[Buffer], standing: LeaderStanding) -> TaskSetup:
        """Build a step's setup.

        Raises:
            StepRefusedError, CodecError, OSError: the step cannot run here.
        """
        if reason := describe_mismatch(self._software, opened.software, (self._builds, opened.builds)):
            raise StepRefusedError(reason)
        sent = self._codec.decode_around(opened.header, self._all_buffers(opened, buffers, self._bytes_of), "captured")
        if "captured" not in sent:
            raise StepRefusedError("what was sent is not a step")
        own = standing.own
        granted = permissions_of(is_self=own, same_owner=standing.same_person, own_link=standing.own_link)
        of_link = bool(opened.ticket and opened.ticket.guest)
        controllers, activity, called = self._controllers(sent.get("task"), granted, opened.job, of_link=of_link)
        runs_code = any(PICKLE in each.requires or RUNS_CODE in each.requires for each in called)
        if (streamed := self._find_streamed(sent["task"])) is not None:
            sent["captured"] = dataclasses.replace(sent["captured"], streamed=streamed)
        fields = {
            "controllers": controllers,
            "task": sent["task"],
            "captured": sent["captured"],
            "device": self.device,
            "cores": max(0, opened.cores, opened.resources.threads),
            "memory": (opened.memory_bytes, opened.memory_max_bytes or 0),
            "is_remote": not standing.led_here,
            **self._rights(opened, granted),
        }
        is_sandboxed = self._has_sandbox and runs_code and Permission.RUN_ANY_CODE not in granted
        if is_sandboxed:
            fields.update(pickles=True, functions=None)
        if Permission.USE_LOCAL_FILES in granted and any(
            call.runs_program or call.effect or call.local for call in called
        ):
            fields["job"], fields["title"] = opened.job, opened.title
        is_foreign_code = any(package_of(reference) != "meshwit" for reference in controllers)
        is_python_call = any(each.name.startswith("Python.") for each in called)
        fields["watches_connections"] = (is_foreign_code or is_python_call) and not is_sandboxed
        if opened.plain_results:
            fields["plain_results"] = True
        calling = opened.calling
        if calling is not None and (known := self._registry.offer.activities.get(activity)) and known.runs_program:
            shared = calling if own else calling.for_other_devices(same_person=Permission.SHARE_ENVIRONMENT in granted)
            fields["variables"], calling = shared.environment, None  # any worker process can start a program
        if calling is not None:
            calling = calling if fields["pickles"] else calling.by_name_only()
            is_local = own and not calling.is_away
            fields["journal"] = name_call_journal(opened.job, opened.ticket) if is_local else ""
            fields["loads_calls"] = LOADING_ACTIVITIES.issuperset(each.name for each in called)
            fields["calling"] = _describe_calling(
                calling if is_local else calling.for_other_devices(same_person=Permission.SHARE_ENVIRONMENT in granted)
            )
            return TaskSetup(fields, activity, calling.tenant, calling.tasks_max, is_sandboxed, runs_code)
        if own and opened.job in self._caller_environment:
            environment = self._caller_environment[opened.job] = self._caller_environment.pop(opened.job)
            fields["surroundings"] = msgspec.structs.asdict(environment)
        runs_program = any(call.runs_program for call in called)
        return TaskSetup(fields, activity, is_sandboxed=is_sandboxed, runs_code=runs_code, runs_program=runs_program)

    def _find_streamed(self, task: object) -> int | None:
        """The position of the captured value that a checked task passes only to a parameter that `streams`."""
        match task:
            case ["invoke", str(name), int(form), list(arguments), _]:
                activity = self._registry.offer.activities[name]
                if activity.streams and all(part[:2] == ["load", slot] for slot, part in enumerate(arguments, 1)):
                    return activity.forms[form].find_parameter(activity.streams)
        return None

    def move_into_view(self, setup: TaskSetup, opened: OpenStep, variables: dict[str, str]) -> dict[str, Any]:
        """The fields for a process that has the caller's files and software, and these variables."""
        assert opened.calling is not None and opened.calling.view is not None
        calling = _describe_calling(msgspec.structs.replace(opened.calling, environment=variables))
        # The roots of a job that this device has taken over are not among the caller's files.
        in_view: dict[str, Any] = {
            "roots": [],
            "folder_access": None,
            "view_step": (opened.calling.view.folder, opened.job),
        }
        return setup.fields | {"calling": calling} | in_view

    def make_borrowed(
        self, opened: OpenStep, buffers: Sequence[Buffer], kinds: Sequence[str], bytes_of: Callable[[str], Buffer]
    ) -> TaskSetup:
        """Build the setup of a borrower's step, whose values only the sandbox decodes. Raises as `make`."""
        if reason := describe_mismatch(self._software, opened.software, (self._builds, opened.builds)):
            raise StepRefusedError(reason)
        controllers, activity, called = self._controllers(_outline(opened.header), frozenset(), opened.job)
        if lacking := task_kinds(called).difference(kinds):
            raise StepRefusedError(f"does not lend for {min(each or 'Python functions' for each in lacking)}")
        fields = {
            "controllers": controllers,
            "borrowed": UnreadValue(opened.header, self._all_buffers(opened, buffers, bytes_of)),
            "activities": sorted({each.name for each in called}),
            "device": "lender",
            "cores": opened.cores,
            "memory": (opened.memory_bytes, opened.memory_max_bytes or 0),
            "roots": [],
            "is_remote": True,
            "plain_results": True,
        }
        return TaskSetup(fields, activity, is_sandboxed=True)

    def _rights(self, opened: OpenStep, granted: frozenset[Permission]) -> dict[str, Any]:
        """The arguments of the tasks' `Context`. Only a Python caller uses its owner's right to call any function."""
        any_function = opened.any_function and Permission.RUN_ANY_CODE in granted
        has_files = Permission.USE_LOCAL_FILES in granted
        of_members = permissions_of(pickles_allowed=self._pickles)
        return {
            "roots": opened.roots if has_files else [],
            "functions": None if any_function else self._functions,
            "pickles": any_function or Permission.SEND_PICKLES in of_members,
            "own": Permission.RUN_ANY_CODE in granted,
            "for_program": opened.any_function,
            "start": (*opened.start, opened.updates_files) if has_files and opened.start else None,
            "led_on": opened.epoch > 1 and not opened.failed_before,
        }

    def _controllers(
        self, task: object, granted: frozenset[Permission], job: str, *, of_link: bool = False
    ) -> tuple[list[str], str, list[Activity]]:
        """The controllers that a packed task needs, its outermost activity, and all that it calls."""
        offer, owners = self._registry.offer, self._registry.owners
        controllers = {owners["type Int"]: None}
        is_wrapped = False
        match task:
            case ["wrapped", inner, bool(), None | [int(), bool(), bool()]]:
                task, is_wrapped = inner, True
        calls, types, jobs = _names_in(task)
        for name in {name for names in jobs.values() for name in names}:
            if name not in offer.types:
                calls += [
                    (name, form) for form in range(len(offer.activities[name].forms) if name in offer.activities else 1)
                ]
            elif name in offer.activities:  # `Map(k: 1)` makes a value of the type `Map`
                controllers[owners[name]] = None
        for name, form in calls:
            activity = offer.activities.get(name)
            if activity is None or not 0 <= form < len(activity.forms):
                raise StepRefusedError(f"has no activity {name[:80]}")
            if activity.runs_program and of_link:
                raise StepRefusedError(NO_PROGRAMS)
            if activity.missing:
                raise StepRefusedError(f"{name} needs something that is not installed: {activity.missing}")
            signature = activity.forms[form]
            is_tied = activity.local and not (is_wrapped and activity.takes_sent_files)
            lacks_files = is_tied and Permission.USE_LOCAL_FILES not in granted
            if lacks_files and of_link:
                raise StepRefusedError(f"{name} needs a folder, and a guest has none: upload files for a parameter")
            if (signature.control and not jobs) or lacks_files:
                raise StepRefusedError(f"{name} runs only on the device that leads the job")
            controllers[owners[activity.name]] = None
            types |= {*(parameter.type for parameter in signature.parameters), signature.returns or "Object"}
        controllers |= dict.fromkeys(self._registry.list_type_owners(sorted(types)))
        if reason := self._package_change(list(controllers), job):
            raise StepRefusedError(f"has changed its software: {reason}")
        called = [offer.activities[name] for name, _ in calls]
        return list(controllers), next(iter(jobs), calls[0][0] if calls else ""), called

    @staticmethod
    def _all_buffers(opened: OpenStep, buffers: Sequence[Buffer], bytes_of: Callable[[str], Buffer]) -> list[Buffer]:
        """All buffers of a step, with shared ones read in place. Raises StepRefusedError and OSError."""
        shared = opened.shared
        count = len(shared) + len(buffers)
        if any(not 0 <= place < count for place in shared):
            raise StepRefusedError("what was sent is not a step")
        rest = iter(buffers)
        return [bytes_of(shared[place][0]) if place in shared else next(rest) for place in range(count)]


def _describe_calling(calling: CallerContext) -> dict[str, Any]:
    fields = msgspec.structs.asdict(calling) | {"view": None, "program_imports": b""}
    structured = "python", "source_packages", "imports", "system"
    return fields | {name: msgspec.to_builtins(fields[name]) for name in structured}


def _outline(header: Buffer) -> object:
    """A step's task as plain MessagePack, with constants of other types left encoded. Raises StepRefusedError."""
    try:
        task = msgspec.msgpack.decode(header, type=_SentStep).task
        if len(task) > OUTLINE_BYTES_MAX:
            raise StepRefusedError(f"accepts tasks of at most {OUTLINE_BYTES_MAX:,} bytes")
        return msgspec.msgpack.decode(task)
    except msgspec.MsgspecError, ValueError, TypeError, RecursionError:
        raise StepRefusedError("what was sent is not a step") from None


def _names_in(packed: object) -> tuple[list[tuple[str, int]], set[str], dict[str, list[str]]]:
    """Activities (with their forms), types and jobs (with all names in them) that a packed task names.

    Raises StepRefusedError.

    Accepts exactly the shapes that `lang.runtime.task_unpacking` reads, since a worker process might run what this
    function passed over.
    """
    calls: list[tuple[str, int]] = []
    types: set[str] = set()
    jobs: dict[str, list[str]] = {}
    pending = [packed]
    while pending:
        node = pending.pop()
        named: tuple[object, ...] = ()
        match node if isinstance(node, list | tuple) else None:
            case ["constant", _, kind] | ["load", _, kind, _]:
                named = (kind,)
            case ["convert", inner, kind]:
                pending.append(inner)
                named = (kind,)
            case ["member", inner, _, of, kind]:
                pending.append(inner)
                named = (of, kind)
            case ["operate", _, left, right, kind, sides]:
                pending += [right] if left is None else [left, right]
                named = (kind, *(sides if isinstance(sides, list | tuple) else ()))
            case ["logic", _, left, right]:
                pending += [left, right]
            case ["item", left, right, of, kind]:
                pending += [left, right]
                named = (of, kind)
            case ["array", list(parts), kind]:
                pending += parts
                named = (kind,)
            case ["job", str(name), str(), list(parts), place, list(names), kind]:
                jobs[name] = [each for each in names if isinstance(each, str)]
                pending += parts if place is None else [*parts, place]
                named = (kind, *names)
            case ["invoke", str(name), int(form), list(parts), kind]:
                calls.append((name, form))
                pending += parts
                named = (kind,)
            case _:
                raise StepRefusedError("what was sent is no task")
        types.update(each for each in named if isinstance(each, str))
    return calls, types, jobs
