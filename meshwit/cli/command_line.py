"""Build click commands from function signatures.

    app = CommandLine()


    @app.command()
    def jobs(everything: Annotated[bool, Option("--all", help="List finished jobs too.")] = False) -> None: ...

A parameter is a `bool`, `int`, `float`, `str`, `Path`, a string `Literal`, or a list of one of these. A parameter
of type `JobOptions` stands for the options in `JOB_OPTIONS`. A command with many options sorts them under `headings`.
"""

import inspect
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, TypeAliasType, Union, get_args, get_origin, get_type_hints

import click

from meshwit.cli.script_blocks import refuse_script_block
from meshwit.client.errors import ExitCode

_PLAIN = {str: click.STRING, int: click.INT, float: click.FLOAT, bool: click.BOOL}


class Argument(NamedTuple):
    """A positional argument."""

    metavar: str
    help: str
    min: int | None = None


class Option:
    """A named option; `names` defaults to the parameter name."""

    def __init__(
        self,
        *names: str,
        min: float | None = None,
        max: float | None = None,
        default_shown: bool = True,
        **settings: Any,
    ) -> None:
        """Limits are inclusive. Other settings go to `click.Option`."""
        self.names = names
        self.range = min, max
        self.default_shown = default_shown
        self.settings = settings


JOB_OPTIONS: dict[str, tuple[Any, object]] = {
    "title": (Annotated[str, Option(metavar="TEXT", help="Title of the job in lists.")], ""),
    "priority": (Annotated[int, Option(metavar="N", help="Priority among your jobs; highest first.")], 0),
    "at": (Annotated[str, Option(metavar="TIME", help="Start later: 22:00, or '2027-03-01 22:00'.")], ""),
    "after": (Annotated[str, Option(metavar="JOB", help="Start when that job has completed.")], ""),
    "every": (Annotated[str, Option(metavar="DAYS", help="Repeat: day, week, mon-fri or sat,sun.")], ""),
    "borrow": (Annotated[bool, Option("--borrow", help="Also use lenders, who can read the work.")], False),
    "verify_all": (Annotated[bool, Option("--verify-all", help="Recompute every borrowed result.")], False),
    "keep_unchecked": (
        Annotated[bool, Option("--keep-unchecked", help="Use borrowed results that cannot be checked.")],
        False,
    ),
    "detach": (Annotated[bool, Option("--detach", help="Print the job's id and return; the mesh runs it.")], False),
    "requires": (Annotated[str, Option(metavar="CONDITION", help="Use only matching devices: 'ffmpeg>=5'.")], ""),
    "cores": (Annotated[int, Option(min=0, metavar="N", help="Cores that each item uses.")], 0),
    "memory": (Annotated[str, Option(metavar="SIZE", help="Memory that each item uses: 4GB.")], ""),
    "gpus": (Annotated[int, Option(min=0, metavar="N", help="Whole GPUs that each item uses.")], 0),
    "gpu_memory": (Annotated[str, Option(metavar="SIZE", help="Memory that each item uses on a shared GPU.")], ""),
    "resources": (
        Annotated[list[str], Option("--resource", metavar="NAME[=N]", help="A named resource, such as a licence.")],
        None,
    ),
    "timeout": (Annotated[str, Option(metavar="TIME", help="Time limit for each item: 90s, 10min.")], ""),
    "retries": (Annotated[int, Option(min=0, metavar="N", help="Retry a failed item up to N times.")], 0),
    "on_end": (
        Annotated[str, Option(metavar="COMMAND", help="Run this when the job ends; or `notify`, or a webhook URL.")],
        "",
    ),
}
"""Type and default of each field of `JobOptions`. A command's own option of the same name takes precedence."""
JOB_HEADINGS = {
    "Devices and resources": "--requires --cores --memory --gpus --gpu-memory --resource",
    "Failures": "--timeout --retries",
    "Scheduling": "--title --priority --at --after --every --on-end",
    "Borrowing": "--borrow --verify-all --keep-unchecked",
}
"""They follow a command's own headings, or extend those of the same name."""


class Without:
    """In `Annotated[JobOptions, Without("every")]`, the fields that a command cannot honour and does not offer."""

    def __init__(self, *fields: str) -> None:
        self.fields = fields


class DescribedCommand(click.Command):
    """A command whose help describes its arguments and groups its options.

    Args:
        headings: each with its options, separated by spaces. Options without a heading come first.
    """

    usage_exit_code = ExitCode.USAGE

    def __init__(self, name: str, headings: Sequence[tuple[str, str]] = (), **settings: Any) -> None:
        super().__init__(name, **settings)
        self._headings = headings

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments, unless PowerShell has rewritten them."""
        refuse_script_block(args, self.usage_exit_code)
        return super().parse_args(ctx, args)

    def format_arguments(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write nothing here: click has a section of its own since 8.5, with fewer details."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the arguments, then the options."""
        parameters = self.get_params(ctx)
        arguments = [argument.describe() for argument in parameters if isinstance(argument, DescribedArgument)]
        rows = {
            option.opts[0]: row
            for option in parameters
            if isinstance(option, click.Option) and (row := option.get_help_record(ctx))
        }
        grouped: dict[str, list[tuple[str, str]]] = {}
        for heading, names in self._headings:
            grouped.setdefault(heading, []).extend(rows.pop(name) for name in names.split() if name in rows)
        for heading, section in {"Arguments": arguments, "Options": list(rows.values()), **grouped}.items():
            if section:
                with formatter.section(heading):
                    formatter.write_dl(section)


class OrderedGroup(click.Group):
    """A group that lists its commands in the order of their definition."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """All names."""
        return list(self.commands)


class DescribedArgument(click.Argument):
    """An argument that has a help text."""

    def __init__(self, name: str, help: str, type_name: str, **settings: Any) -> None:
        super().__init__([name], **settings)
        self.help = help
        self.type_name = type_name

    def describe(self) -> tuple[str, str]:
        """The name with its type, and the text."""
        notes = "  [required]" if self.required else f"  [default: {self.default}]" if self.default else ""
        if isinstance(self.type, click.IntRange):
            notes = f"  [{self.type._describe_range()}]"
        return f"{self.metavar} <{self.type_name}>", f"{self.help}{notes}"

    def make_metavar(self, ctx: click.Context) -> str:
        """The name in the usage line."""
        name = str(self.metavar) if self.required or str(self.metavar).startswith("[") else f"[{self.metavar}]"
        return f"{name}..." if self.nargs != 1 else name


class CommandLine:
    """The command of a module, or several in a group."""

    def __init__(self, **settings: Any) -> None:
        """The settings are those of `click.Group`, if it becomes one."""
        self._settings = settings
        self._commands: dict[str, tuple[Callable[..., None], dict[str, Any]]] = {}
        self._group: Callable[..., None] | None = None

    def command[Function: Callable[..., None]](self, name: str = "", **settings: Any) -> Callable[[Function], Function]:
        """Add a function as a command. Settings are those of `DescribedCommand`; `cls` is a subclass of it."""

        def add(function: Function) -> Function:
            self._commands[name or function.__name__.replace("_", "-")] = function, settings
            return function

        return add

    def group[Function: Callable[..., None]](self, **settings: Any) -> Callable[[Function], Function]:
        """Make it a group of commands; the function runs before each of them."""

        def add(function: Function) -> Function:
            self._group = function
            self._settings |= settings
            return function

        return add

    def build(self) -> click.Command:
        """Build the click command."""
        commands = {name: _build_command(name, *made) for name, made in self._commands.items()}
        if self._group is None:
            (only,) = commands.values()
            return only
        return _build_command(
            self._group.__name__, self._group, {"cls": OrderedGroup, "commands": commands} | self._settings
        )


def _build_command(name: str, function: Callable[..., None], settings: Mapping[str, Any]) -> click.Command:
    hints = get_type_hints(function, include_extras=True)
    signature = inspect.signature(function).parameters
    context = [each for each in signature if hints[each] is click.Context]
    lists = {each for each in signature if get_origin(_unwrap_type(hints[each])) is list}
    queue = next((each for each in signature if getattr(_unwrap_type(hints[each]), "__name__", "") == "JobOptions"), "")
    omitted = {field for note in get_args(hints.get(queue)) if isinstance(note, Without) for field in note.fields}
    grouped = [field for field in JOB_OPTIONS if queue and field not in signature and field not in omitted]

    def call(**given: Any) -> None:
        if queue:
            given[queue] = _unwrap_type(hints[queue])(**{each: given.pop(each) for each in grouped})
        for name in context:
            given[name] = click.get_current_context()
        for name in lists:
            given[name] = list(given[name]) or signature[name].default
        function(**given)

    made: type[click.Command] = settings.get("cls", DescribedCommand)
    more = {key: value for key, value in settings.items() if key != "cls"}
    if headings := [*more.get("headings", {}).items(), *(JOB_HEADINGS.items() if queue else ())]:
        more["headings"] = headings
    parameters: list[click.Parameter] = []
    for parameter_name in signature:
        if parameter_name == queue:
            parameters += [_build_parameter(field, *JOB_OPTIONS[field]) for field in grouped]
        elif parameter_name not in context:
            parameters.append(
                _build_parameter(parameter_name, hints[parameter_name], signature[parameter_name].default)
            )
    return made(name, callback=call, params=parameters, help=inspect.getdoc(function), **more)


def _unwrap_type(hint: Any) -> Any:
    """The type with annotations and None stripped, and a type alias resolved."""
    if get_origin(hint) is Annotated:
        hint = get_args(hint)[0]
    if get_origin(hint) in (Union, UnionType):
        (hint,) = (each for each in get_args(hint) if each is not NoneType)
    return hint.__value__ if isinstance(hint, TypeAliasType) else hint


def _build_parameter(name: str, hint: Any, default: object) -> click.Parameter:
    (notes,) = (each for each in get_args(hint) if isinstance(each, Argument | Option))
    kind = _unwrap_type(hint)
    several = get_origin(kind) is list
    of_one = get_args(kind)[0] if several else kind
    missing = default is inspect.Parameter.empty
    if isinstance(notes, Argument):
        return DescribedArgument(
            name,
            notes.help,
            "list[str]" if several else "int range" if notes.min is not None else of_one.__name__,
            type=_type(of_one, notes.min, None),
            metavar=notes.metavar,
            nargs=-1 if several else 1,
            required=missing,
            **({} if missing else {"default": default}),
        )
    names = notes.names or (f"--{name.replace('_', '-')}",)
    return click.Option(
        [*names, name],
        type=None if kind is bool else _type(of_one, *notes.range),
        is_flag=kind is bool,
        multiple=several,
        default=default,
        metavar=notes.settings.get("metavar") or _choices(kind),
        show_envvar=True,
        show_default=notes.default_shown and default not in (None, False, ""),
        **{key: value for key, value in notes.settings.items() if key != "metavar"},
    )


def _choices(kind: Any) -> str | None:
    return f"<{'|'.join(get_args(kind))}>" if get_origin(kind) is Literal else None


def _type(kind: Any, low: float | None, high: float | None) -> click.ParamType[Any]:
    if get_origin(kind) is Literal:
        return click.Choice(get_args(kind))
    if kind is Path:
        return click.Path(path_type=Path)
    if (low, high) != (None, None):
        limited: click.ParamType[Any] = (click.IntRange if kind is int else click.FloatRange)(low, high)  # type: ignore[arg-type]
        limited.name = _PLAIN[kind].name  # shown in the error for non-numeric input
        return limited
    return _PLAIN[kind]
