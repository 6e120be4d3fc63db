"""The command line, `meshwit`. Data goes to stdout, all messages go to stderr.

Each command is a module of its own, imported when the command is called (`app.py` has the table), so that `meshwit
--help` is quick. The exit code also reports the result (`client.errors`).
"""

from meshwit.cli.entry import main

__all__ = ["main"]
