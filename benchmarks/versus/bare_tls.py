"""Bare TLS 1.3 as a contestant: arrays go over blocking sockets to four processes, and back. No system does less."""

import multiprocessing
import os
import socket
import ssl
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from benchmarks.versus import machines
from benchmarks.versus.cases import ARRAY_BYTES, SPEEDS
from benchmarks.versus.system import System
from meshwit.peer.transport import tls


class BareTls(System):
    """One thread and one connection for each process, with the settings of TLS that peers have."""

    only: ClassVar[tuple[str, ...]] = ("arrays",)

    def start(self, stack: ExitStack) -> None:
        key = Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        file = Path(os.environ[machines.FOLDER]) / "key.pem"
        file.write_bytes(key + tls.make_certificate(key))
        context = tls.server_context(file, file)
        listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        for _ in SPEEDS:
            multiprocessing.get_context("spawn").Process(target=_serve, args=(listening.getsockname(),)).start()
        self.lines = [stack.enter_context(context.wrap_socket(listening.accept()[0], server_side=True)) for _ in SPEEDS]

    def finish(self, works: Sequence[float], variant: str) -> Sequence[float]:
        """It needs no warming up."""
        return [-work for work in works]

    def double(self, arrays: Sequence[Any]) -> Sequence[Any]:
        results: list[Any] = [None] * len(arrays)
        numbers = iter(range(len(arrays)))

        def use(line: ssl.SSLSocket) -> None:
            for number in numbers:
                line.sendall(arrays[number])
                results[number] = _received(line)

        with ThreadPoolExecutor(len(self.lines)) as threads:
            list(threads.map(use, self.lines))
        return results


def _serve(address: tuple[str, int]) -> None:
    with tls.client_context().wrap_socket(socket.create_connection(address)) as line, suppress(EOFError):
        while True:
            line.sendall(machines.double(_received(line)))


def _received(line: ssl.SSLSocket) -> Any:
    array = np.empty(ARRAY_BYTES // 8)
    rest = array.data.cast("B")
    while rest:
        count = line.recv_into(rest)
        if not count:
            raise EOFError
        rest = rest[count:]
    return array
