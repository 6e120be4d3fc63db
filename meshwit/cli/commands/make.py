"""`meshwit make`: run a Makefile with its recipes on all devices."""

import itertools
from typing import Annotated

import click

from meshwit.cli.command_line import Argument, CommandLine, Option, Without
from meshwit.cli.program_commands import (
    AttachedOptions,
    CacheBy,
    ProgramCommand,
    parse_attached_options,
    unify_exit_codes,
)
from meshwit.client.builds.make_job import run_make
from meshwit.model.job_options import NO_OPTIONS

app = CommandLine()


class MakeCommand(ProgramCommand):
    """Parses the command line of `meshwit make`.

    Its own options can stand anywhere before `--`. All other words are make's.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments."""
        options = (option for option in self.get_params(ctx) if isinstance(option, click.Option))
        is_flag = {name: option.is_flag for option in options for name in option.opts}
        own, others, words = list[str](), list[str](), iter(args)
        for word in words:
            if word == "--":
                others += words
            elif word.partition("=")[0] in is_flag:
                own += [word, *itertools.islice(words, 0 if is_flag.get(word, True) else 1)]
            else:
                others.append(word)
        return super().parse_args(ctx, [*own, "--", *others])


@app.command(cls=MakeCommand)
def make(
    arguments: Annotated[list[str] | None, Argument("ARGUMENT", "The options, variables and targets of make.")] = None,
    cache: Annotated[
        bool, Option("--cache", help="Restore the results of recipes whose inputs have not changed.")
    ] = False,
    cache_by: CacheBy = None,
    queue: Annotated[AttachedOptions, Without("timeout")] = NO_OPTIONS,
) -> None:
    """Run GNU make, with its recipes on all of your Linux devices.

    \b
      meshwit make -j
      meshwit make -j --cache-by content -C build all

    As with make, recipes run side by side only with -j. Without a number, it fills all slots. Other devices need no
    compilers or files of their own. Short recipes, sub-makes and $(shell) run here, and so does a recipe that has
    failed elsewhere. The exit code is that of make, or 255 for an error of meshwit.
    """
    with unify_exit_codes():
        options, placement = parse_attached_options(queue, ())
        options = options._replace(cache=cache or bool(cache_by), cache_by=cache_by or "")
        run_make(arguments or (), options, placement)
