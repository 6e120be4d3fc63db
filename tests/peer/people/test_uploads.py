"""The limit on a person's uploads."""

import asyncio
import secrets

from starlette.requests import Request

from meshwit.peer.control.browser import uploads


def test_interrupted_upload_frees_quota(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(uploads, "PERSON_BYTES_MAX", 5_000_000)
    receiver, name, data = uploads.BrowserUploads(), secrets.token_hex(16), bytes(3_000_000)

    async def put(path: bytes, kind: str) -> bytes:
        async def receive():
            return {"type": kind, "body": data}

        scope = {"type": "http", "path_params": {"upload": name}, "query_string": b"path=" + path}
        scope |= {"headers": [(b"content-length", b"%d" % len(data))]}
        return (await receiver.receive(Request(scope, receive))).body

    assert b"not stored" in asyncio.run(put(b"one", "http.disconnect"))
    assert asyncio.run(put(b"one", "http.request")) == b"null"
    assert b"limited to" in asyncio.run(put(b"two", "http.request"))
