"""Lets SQLite read a caller's database like any other file, and reports a statement that would change it."""

import os
import re
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any, Final

from meshwit.lazy import lazy_module

_urls = lazy_module("urllib.parse")

DATABASE: Final = "sqlite3.connect"
"""Python's audit event, with one argument. With three, it is ours for a database that may change in place."""
UNKNOWN_DATABASE: Final = "of an ATTACH"
"""Stands for a path that SQLite does not reveal."""
_URI: Final = re.compile(r"file:(?://(?:localhost)?(?=/))?(?:/(?=[A-Za-z](?::|%3[Aa])))?([^?#]*)(.*)", re.DOTALL)
_URI_POSITION: Final = 6
"""Of the argument `uri`, among those after the database."""
_CHANGES: Final = ("INSERT", "UPDATE", "DELETE")
"""Every change of the schema also asks for one of these actions, on `sqlite_master`."""


def find_database_file(name: object) -> str:
    """Return the file that the first argument of `connect` means; empty for a database in memory."""
    text = os.fsdecode(name) if isinstance(name, str | bytes | os.PathLike) else ""
    if uri := _URI.fullmatch(text):
        text = "" if re.search(r"[?&](mode=memory|vfs=memdb)\b", uri[2]) else _urls.unquote(uri[1])
    return "" if text == ":memory:" else text


def watch_connections(adapt: Callable[[Any], Any], connect: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap `connect` to pass its path through `adapt`, and to audit changes and attached databases."""
    sqlite = sys.modules["_sqlite3"]
    changes = {getattr(sqlite, f"SQLITE_{name}") for name in _CHANGES}

    @wraps(connect, updated=())
    def call(database: Any, *arguments: Any, **named: Any) -> Any:
        path = file = find_database_file(database)
        uri = _URI.fullmatch(os.fsdecode(database)) if file else None
        if uri and not named.get("uri", any(arguments[_URI_POSITION:][:1])):
            sys.audit(DATABASE, uri[0], None, 0)  # whether that is a URI depends on how SQLite was built
        elif file and (path := adapt(file)) != file:
            slashed = path.replace(os.sep, "/")
            database = f"file:{'/' * (slashed[1:2] == ':')}{_urls.quote(slashed, safe='/:')}{uri[2]}" if uri else path
        unchanged = [path] if path else []

        def allow(action: int, name: str | None, _: object, schema: str | None, *__: object) -> Any:
            if action == sqlite.SQLITE_ATTACH and "://" not in (name or ""):
                sys.audit(DATABASE, UNKNOWN_DATABASE if name is None else name, None, 0)
            elif action in changes and schema == "main" and unchanged:
                sys.audit(DATABASE, unchanged[0], None, 0)
                unchanged.clear()
            return sqlite.SQLITE_OK

        connection = connect(database, *arguments, **named)
        connection.set_authorizer(allow)
        return connection

    return call
