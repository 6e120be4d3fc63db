"""`meshwit lsp`: the language server for scripts."""

import os
import sys
from typing import TYPE_CHECKING, Annotated

from meshwit.cli.command_line import CommandLine, Option
from meshwit.client.errors import CommandError
from meshwit.client.jobs.compiling import installed_registry
from meshwit.client.jobs.job_placement import check_against_mesh
from meshwit.extras import install_command
from meshwit.lazy import is_installed, lazy_module

if TYPE_CHECKING:
    from meshwit.editor import server
else:
    server = lazy_module("meshwit.editor.server")

app = CommandLine()


@app.command()
def lsp(
    stdio: Annotated[
        bool, Option("--stdio", help="Ignored: stdio is the only transport, but many editors pass this flag.")
    ] = False,
) -> None:
    """Run the language server over stdin and stdout: diagnostics, completion, documentation, symbols, formatting.

    Your editor starts this command. See `editors/` in the repository for VS Code and Vim.
    """
    if not is_installed("pygls"):
        raise CommandError("the language server needs a package that is not installed", install_command("editor"))
    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # keep controllers' import-time output out of the protocol
    sys.stdout = sys.stderr
    server.serve(installed_registry(), sys.stdin.buffer, answers, check_against_mesh)
