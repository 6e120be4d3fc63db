"""What the commands share that run a user's program."""

import contextlib
import errno
import os
from collections.abc import Iterator, Sequence
from typing import Annotated, Final

import click

from meshwit.cli.command_line import DescribedCommand, Option, Without
from meshwit.client.each.run_streams import Placement
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.task_errors import StreamEndedError
from meshwit.model.job_options import JobOptions
from meshwit.peer.control.api import PeerError
from meshwit.peer.protocol.stream_needs import StreamNeeds, parse_needs, parse_timeout
from meshwit.programs.run_cache.cache_modes import CacheMode
from meshwit.programs.run_preparation import CommandOptions
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.workspace.file_view.availability import resolve_local_paths

AttachedOptions = Annotated[
    JobOptions, Without("at", "after", "every", "detach", "on_end", "borrow", "verify_all", "keep_unchecked", "retries")
]
CacheBy = Annotated[
    CacheMode | None, Option("--cache-by", help="Use the cache. With `content`, a file's new time alone is no change.")
]
LiveOption = Annotated[
    list[str] | None, Option("--live", metavar="PATH", help="Receive this log or checkpoint while the command runs.")
]
_BROKEN_PIPE: Final = 141


class ProgramCommand(DescribedCommand):
    """Options end at the first word of the program."""

    allow_interspersed_args = False
    usage_exit_code = ExitCode.EACH_ERROR

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments. The exit code for wrong ones differs from those of programs."""
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as error:
            raise CommandError(error.format_message(), code=ExitCode.EACH_ERROR) from None


def parse_attached_options(queue: JobOptions, local: Sequence[str]) -> tuple[CommandOptions, Placement]:
    """How and where the commands of `exec` and `make` run. Raises ValueError."""
    queue.check()
    needs, paths = parse_needs(queue) or StreamNeeds(), resolve_local_paths(local)
    is_queued = queue.title or queue.priority
    placement = Placement(
        needs.requires, needs.resources, queue=queue if is_queued else None, local_paths=paths, is_attached=True
    )
    return CommandOptions(timeout_s=parse_timeout(queue), local_paths=paths), placement


@contextlib.contextmanager
def unify_exit_codes() -> Iterator[None]:
    """Give all errors one exit code, since the small ones count failed runs, or are a program's."""
    try:
        yield
    except (CommandError, PeerError) as error:
        raise CommandError(error.message, error.hint, ExitCode.EACH_ERROR) from None
    except (ValueError, StreamEndedError) as error:
        raise CommandError(str(error), code=ExitCode.EACH_ERROR) from None
    except OSError as error:
        if error.errno in (errno.EPIPE, errno.ENOSPC):
            os.dup2(open_descriptor(os.devnull, os.O_WRONLY), 1)  # the exit would try to flush it again
        if error.errno == errno.EPIPE:
            raise click.exceptions.Exit(_BROKEN_PIPE) from None
        message = f"{error.filename}: {error.strerror}" if error.filename else str(error)
        raise CommandError(message, code=ExitCode.EACH_ERROR) from None
