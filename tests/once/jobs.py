"""The folder of a job that runs `steps`, and what such a job leaves."""

import contextlib
import shutil
import sqlite3
from pathlib import Path

NETRC = "machine unrelated.example login someone password none\n"


def fill_folder(shell, server):
    for name in ("steps.py", "calls.py"):
        shutil.copy(Path(__file__).with_name(name), shell.folder)
    shell.variables["TEST_SERVER"] = shell.variables["URL"] = server.url
    shell(f"printf '{NETRC}' > ~/.netrc; chmod 600 ~/.netrc; echo 0 > count.txt; touch log.txt")
    shell("""python -c 'import sqlite3; sqlite3.connect("rows.db").execute("create table rows (item)")'""")
    return shell


def read_results(shell):
    """Return the contents of the files, without the order in which tasks have added to them."""
    files = {
        name: sorted(content.split())
        for name, content in shell.files().items()
        if content is not None and not name.endswith((".py", ".pyc", "rows.db"))
    }
    with contextlib.closing(sqlite3.connect(f"file:{shell.folder}/rows.db?mode=ro", uri=True)) as database:
        return files | {"rows.db": sorted(item for [item] in database.execute("select item from rows"))}


@contextlib.contextmanager
def lose_packets(device):
    """Drop all that reaches a device from the network."""
    device.host.run(["nft", "add table inet loss { chain in { type filter hook input priority 0; iif != lo drop; }; }"])
    try:
        yield
    finally:
        device.host.run(["nft", "delete table inet loss"])


def each_once(count):
    return {str(item): 1 for item in range(1, count + 1)}
