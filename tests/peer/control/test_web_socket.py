"""The WebSocket of commands, against a plain server."""

import logging
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus

import pytest
from websockets.sync.server import ServerConnection, serve

from meshwit.client.connection import web_socket
from meshwit.client.connection.web_socket import ClosedError, NotOpenedError, WebSocket
from tests.patience import PATIENCE_S


@contextmanager
def served(answer: Callable[[ServerConnection], None], **settings: object) -> Iterator[int]:
    """The port of a server that gives each connection to `answer`."""
    with serve(answer, "127.0.0.1", 0, max_size=None, compression=None, **settings) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield server.socket.getsockname()[1]
        finally:
            server.shutdown()
            thread.join()


def echo(connection: ServerConnection) -> None:
    for message in connection:
        connection.send(message)


def test_messages_of_all_lengths_arrive_whole():
    with served(echo) as port, closing(WebSocket(port, "/", "token")) as connection:
        for size in (0, 1, 125, 126, 65535, 65536, 3_000_000):
            message = bytes(size % 251 for size in range(min(size, 1000))) * (size // 1000 or 1)
            connection.send(message)
            assert connection.recv(PATIENCE_S) == message
        with pytest.raises(TimeoutError):
            connection.recv(0.01)


def test_fragments_are_joined_and_pings_answered_between_them():
    def answer(connection: ServerConnection) -> None:
        def parts() -> Iterator[str]:
            yield "one "
            assert connection.ping().wait(PATIENCE_S)
            yield "message"

        connection.send(parts())
        connection.close(1008, "enough")

    with served(answer) as port, closing(WebSocket(port, "/", "token")) as connection:
        assert connection.recv(PATIENCE_S) == "one message"
        for _ in range(2):
            with pytest.raises(ClosedError, match="1008 enough"):
                connection.recv(PATIENCE_S)
        with pytest.raises(ClosedError, match="1008 enough"):
            connection.send(b"late")


def test_refusal_includes_body():
    def refuse(connection: ServerConnection, request: object) -> object:
        return connection.respond(HTTPStatus.FORBIDDEN, "not you")

    with served(echo, process_request=refuse) as port, pytest.raises(NotOpenedError) as refused:
        WebSocket(port, "/", "token")
    assert (refused.value.status, refused.value.body) == (403, b"not you")


def test_endless_message_is_refused(monkeypatch):
    monkeypatch.setattr(web_socket, "MESSAGE_BYTES_MAX", 1000)
    with (
        served(lambda connection: connection.send([b"x" * 600] * 2)) as port,
        closing(WebSocket(port, "/", "token")) as connection,
        pytest.raises(ClosedError, match="too long"),
    ):
        connection.recv(PATIENCE_S)


def test_token_reaches_no_proxy_and_no_log(monkeypatch, caplog):
    caplog.set_level(logging.DEBUG)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        for name in ("ws_proxy", "http_proxy", "https_proxy", "all_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{refusing.getsockname()[1]}")
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        quiet = logging.Logger("server", logging.CRITICAL)
        with served(echo, logger=quiet) as port, closing(WebSocket(port, "/", "secret")) as connection:
            connection.send(b"direct")
            assert connection.recv(PATIENCE_S) == b"direct"
    assert "secret" not in caplog.text


def test_peer_that_ignores_pings_is_silent(monkeypatch):
    monkeypatch.setattr(web_socket, "PING_S", 0.01)
    monkeypatch.setattr(web_socket, "SILENCE_S", 0.01)
    is_over = threading.Event()

    def hang(connection: ServerConnection) -> None:
        with connection.protocol_mutex:  # its reading thread needs this to answer
            is_over.wait(PATIENCE_S)

    with served(hang) as port, closing(WebSocket(port, "/", "token")) as connection:
        with pytest.raises(ClosedError) as closed:
            connection.recv(PATIENCE_S)
        is_over.set()
    assert closed.value.silent


def test_send_gives_up_on_a_peer_that_stops_reading(monkeypatch):
    monkeypatch.setattr(web_socket, "SILENCE_S", 0.05)
    is_over = threading.Event()

    def hang(connection: ServerConnection) -> None:
        with connection.protocol_mutex:
            is_over.wait(PATIENCE_S)

    def overfill(connection: WebSocket) -> None:
        for _ in range(3):  # Windows accepts a message of any size while its buffer is not full
            connection.send(bytes(32 << 20))

    with served(hang) as port, closing(WebSocket(port, "/", "token")) as connection:
        with pytest.raises(ClosedError) as closed:
            overfill(connection)
        is_over.set()
    assert closed.value.silent
