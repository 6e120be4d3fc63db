"""The script type `ProcessingOptions`: options for the distribution of a Grid step."""

import operator
from typing import Any

import msgspec

from meshwit.codec import WireType
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.lang.types import Member, ScriptType, describe
from meshwit.model.sizes import parse_size
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.resources import Resources, parse_resources

STRATEGIES = ("Adaptive", "Queued", "Balanced")
ON_ERROR = ("Fail", "Skip")


class ProcessingOptions(msgspec.Struct, frozen=True, rename="pascal"):
    """Options for distributing a Grid step.

    Attributes:
        strategy: `Adaptive`, `Queued` or `Balanced`.
        max_clients: maximum number of peers; 0 for all.
        can_run_in_parallel_on_client: true if a peer may run several tasks at once.
        retries: retries per failed task, on another peer if possible.
        requires: requirement expression that a peer must meet; empty for any peer.
        on_error: `Fail` ends the step; `Skip` returns NULL for the item.
        priority: higher-priority jobs and steps get slots first; 0 is normal.
        time_limit: seconds per task; 0 for no limit.
        memory_limit: bytes for a task's worker process; 0 for the device's limit.
        cores: cores per task; 0 for one, or the activity's setting.
        memory: bytes needed per task; 0 if unspecified.
        gpus, gpu_memory, resources: see `requirements.resources`.
    """

    strategy: str = "Adaptive"
    max_clients: int = 0
    can_run_in_parallel_on_client: bool = True
    retries: int = 0
    requires: str = ""
    on_error: str = "Fail"
    priority: int = 0
    time_limit: float = 0.0
    memory_limit: int = 0
    cores: int = 0
    memory: int = 0
    gpus: int = 0
    gpu_memory: int = 0
    resources: str = ""

    def __post_init__(self) -> None:
        parse_requirement(self.requires)
        self.taken()

    def taken(self) -> Resources:
        """What each task takes."""
        return parse_resources(self.cores, self.memory, self.gpus, self.gpu_memory, self.resources)

    def __str__(self) -> str:
        given = msgspec.to_builtins(self)
        plain = msgspec.to_builtins(ProcessingOptions())
        return "ProcessingOptions(" + ", ".join(f"{k}: {v}" for k, v in given.items() if v != plain[k]) + ")"


def make_options(**given: Any) -> ProcessingOptions:
    """Options from the named fields in a script. Raises ValueError with the reason."""
    if given.get("Strategy") not in (None, *STRATEGIES):
        raise ValueError(_unknown_value_message("strategy", given["Strategy"], STRATEGIES))
    if given.get("OnError") not in (None, *ON_ERROR):
        raise ValueError(_unknown_value_message("OnError", given["OnError"], ON_ERROR))
    for field in ("MaxClients", "Retries", "TimeLimit", "MemoryLimit", "Cores", "Memory", "Gpus", "GpuMemory"):
        if isinstance(given.get(field), (int, float)) and given[field] < 0:
            raise ValueError(f"{field} must not be negative, it is {given[field]}")
    if isinstance(given.get("Requires"), str):
        parse_requirement(given["Requires"])
    for field in ("MemoryLimit", "Memory", "GpuMemory"):
        if isinstance(given.get(field), str):
            given[field] = parse_size(given[field])
    try:
        return msgspec.convert({key: value for key, value in given.items() if value is not None}, ProcessingOptions)
    except msgspec.ValidationError as reason:
        raise ValueError(f"these are not valid ProcessingOptions: {reason}") from None


def _unknown_value_message(what: str, value: object, allowed: tuple[str, ...]) -> str:
    near = did_you_mean(str(value), allowed)
    return f"unknown {what} {describe(value)}: " + (
        near.replace("`", '"') if near else f"choose from {', '.join(allowed)}"
    )


class ProcessingOptionsType(ScriptType):
    """Options of a Grid step. A plain string names the strategy."""

    name = "ProcessingOptions"
    collection = False
    widens_from = frozenset({"String"})
    literal_forms = '"Adaptive", "Queued" or "Balanced"'
    members = {
        field.encode_name: Member(kind, operator.attrgetter(field.name))
        for field, kind in zip(
            msgspec.structs.fields(ProcessingOptions),
            (
                "String",
                "Int",
                "Bool",
                "Int",
                "String",
                "String",
                "Int",
                "Double",
                "Long",
                "Int",
                "Long",
                "Int",
                "Long",
                "String",
            ),
            strict=True,
        )
    }
    wire = WireType(
        "ProcessingOptions",
        ProcessingOptions,
        msgspec.to_builtins,
        lambda data: msgspec.convert(data, ProcessingOptions),
    )

    def holds(self, value: object) -> bool:
        return isinstance(value, ProcessingOptions)

    def coerce(self, value: object) -> object:
        return make_options(Strategy=value) if isinstance(value, str) else super().coerce(value)

    def equals(self, left: Any, right: Any) -> bool:
        return bool(self.coerce(left) == self.coerce(right))

    def literal(self, value: object) -> object:
        if isinstance(value, dict):
            return make_options(**value)
        return self.coerce(value)
