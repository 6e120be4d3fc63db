"""An editor as the language server sees it: the protocol's own messages, to the real command."""

import itertools
import json
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

from tests.cli.cli_process import environment

URI = "file:///scripts/caf%C3%A9.wit"
CURSOR = "|"
PATIENCE_S = 300.0
"""For all questions to one server; a test that waits for what never comes ends then."""


class RefusedError(Exception):
    """The server answered a request with an error."""


class Editor:
    """A connection to a `meshwit lsp` of its own, with one open document."""

    def __init__(self, home: Path | None = None, **general: Any) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-m", "meshwit", "lsp", "--stdio"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment() | ({"MESHWIT_HOME": str(home)} if home else {}),
        )
        self.patience = threading.Timer(PATIENCE_S, self.process.kill)
        self.patience.start()
        self.ids = itertools.count(1)
        self.versions = itertools.count(1)
        self.notifications: list[dict[str, Any]] = []
        capabilities = {"general": general} if general else {}
        self.capabilities = self.request("initialize", processId=None, rootUri=None, capabilities=capabilities)[
            "capabilities"
        ]
        self.notify("initialized")

    def notify(self, method: str, **params: Any) -> None:
        """Sends a notification."""
        self._send({"method": method, "params": params})

    def request(self, method: str, **params: Any) -> Any:
        """The answer to a request. Raises RefusedError."""
        number = next(self.ids)
        self._send({"id": number, "method": method, "params": params})
        while (message := self.receive()).get("id") != number:
            self.notifications.append(message)
        if "error" in message:
            raise RefusedError(message["error"]["message"])
        return message["result"]

    def open(self, text: str) -> list[dict[str, Any]]:
        """Shows a script, instead of the one before; returns its faults."""
        version = next(self.versions)
        if version == 1:
            document = {"uri": URI, "languageId": "wit", "version": version, "text": text}
            self.notify("textDocument/didOpen", textDocument=document)
        else:
            changed = {"uri": URI, "version": version}
            self.notify("textDocument/didChange", textDocument=changed, contentChanges=[{"text": text}])
        return self.diagnostics(version)

    def diagnostics(self, version: int) -> list[dict[str, Any]]:
        """The faults of a version, once they are told."""
        while True:
            for message in self.notifications:
                if message.get("method") == "textDocument/publishDiagnostics":
                    params = message["params"]
                    if params.get("version") == version:
                        return params["diagnostics"]
            self.notifications.append(self.receive())

    def at(self, method: str, marked: str, **more: Any) -> Any:
        """The answer about the place of the cursor, `|`, in a script that is opened."""
        before, _, after = marked.partition(CURSOR)
        self.open(before + after)
        return self.request(f"textDocument/{method}", textDocument={"uri": URI}, position=position(before), **more)

    def leave(self) -> int:
        """Ends the server as an editor does; returns its exit code."""
        self.request("shutdown")
        self.notify("exit")
        self.process.stdin.close()
        code = self.process.wait()
        self.patience.cancel()
        self.process.stdout.close()
        return code

    def _send(self, message: dict[str, Any]) -> None:
        body = json.dumps({"jsonrpc": "2.0", **message}).encode()
        self.process.stdin.write(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))
        self.process.stdin.flush()

    def receive(self) -> dict[str, Any]:
        """The next message of the server."""
        length = 0
        while line := self.process.stdout.readline().strip():
            name, _, value = line.partition(b":")
            length = int(value) if name.lower() == b"content-length" else length
        if not length:
            raise EOFError("the server has ended")
        return json.loads(self.process.stdout.read(length))


def position(before: str) -> dict[str, int]:
    """The position behind a text, with columns as JavaScript counts them."""
    line = before.rpartition("\n")[2]
    return {"line": before.count("\n"), "character": len(line.encode("utf-16-le")) // 2}


def texts_of(text: str, ranges: list[dict[str, Any]]) -> list[str]:
    """What stands in these ranges, cut as JavaScript would."""
    found = []
    for span in ranges:
        line = text.split("\n")[span["start"]["line"]].encode("utf-16-le")
        found.append(line[2 * span["start"]["character"] : 2 * span["end"]["character"]].decode("utf-16-le"))
    return found
