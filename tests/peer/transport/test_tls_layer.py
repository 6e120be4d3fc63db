"""The TLS layer on real sockets, against the implementations of asyncio and of `ssl` itself."""

import asyncio
import random
import socket
import ssl
import time

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from meshwit.peer.transport import tls
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.frames import Channel, FrameTarget, frame_header
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.transport.tls_layer import start_tls
from tests.patience import run_steadily


@pytest.fixture
def server(tmp_path):
    key = Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    file = tmp_path / "key.pem"
    file.write_bytes(key + tls.make_certificate(key))
    return tls.server_context(file, file)


class Reader:
    """Owns a connection, and keeps what arrives."""

    def __init__(self, **limits):
        self.frames = []
        self.ended = asyncio.get_running_loop().create_future()
        self.connection = Connection(LinkSettings(**limits), True, self.own)

    def own(self, connection):
        connection.owner, connection.parser.only = self, None

    def frame_received(self, connection, channel, payload):
        self.frames.append(bytes(payload))

    def connection_ended(self, connection, end):
        self.ended.set_result(end)

    def divert(self, channel, begun, missing):
        self.frames.append(whole := bytearray(begun) + bytes(missing))
        return FrameTarget(memoryview(whole)[len(begun) :], self.parts.append)


def sockets(buffer_bytes=0):
    with socket.create_server(("127.0.0.1", 0)) as listening:
        one = socket.create_connection(listening.getsockname())
        other = listening.accept()[0]
    if buffer_bytes:
        one.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, buffer_bytes)
        other.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
    return one, other


async def beside_blocking(reader, server, buffer_bytes=0):
    """Connects the reader to a blocking socket of `ssl`."""
    one, other = sockets(buffer_bytes)
    other.settimeout(30)
    wrapping = asyncio.to_thread(server.wrap_socket, other, server_side=True)
    return (await asyncio.gather(wrapping, start_tls(reader.connection, one, tls.client_context(), 30)))[0]


def payloads(seed):
    rng = random.Random(seed)
    sizes = [0, 1, 59, 16_379, 16_384, 16_449, 65_536, 262_144, 1_048_576, *(rng.randrange(600_000) for _ in range(6))]
    rng.shuffle(sizes)
    return [rng.randbytes(size) for size in sizes]


def framed(some):
    return b"".join(frame_header(Channel.JOB, len(payload)) + payload for payload in some)


@pytest.mark.parametrize("diverted", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_all_frame_sizes_arrive_before_asyncio_close(server, seed, diverted):
    async def main():
        reader, (one, other), sent = Reader(), sockets(), payloads(seed)
        reader.parts = []
        reader.connection.find_target = reader.divert if diverted else None
        dialling = asyncio.open_connection(sock=one, ssl=tls.client_context(), server_hostname="")
        (_, writer), _ = await asyncio.gather(dialling, start_tls(reader.connection, other, server, 30))
        writer.write(framed(sent))
        writer.close()
        await asyncio.gather(reader.ended, writer.wait_closed(), reader.connection.closed())
        assert reader.frames == sent
        assert reader.connection.traffic.messages_in == len(sent)
        assert (sum(reader.parts) > 1_000_000) == diverted

    asyncio.run(main())


def test_close_flushes_despite_unread_input(server):
    def read_slowly(line):
        line.sendall(framed(payloads(1)))
        with line:
            return b"".join(iter(lambda: line.recv(4096), b""))

    async def main():
        reader, sent = Reader(close_s=60), payloads(0)
        line = await beside_blocking(reader, server, 32 * 1024)
        line.suppress_ragged_eofs = False
        reader.connection.hold()
        assert all(reader.connection.send(Channel.JOB, payload) for payload in sent)
        reader.connection.finish()
        reader.connection.release()
        assert await asyncio.to_thread(read_slowly, line) == framed(sent)
        await reader.connection.closed()

    asyncio.run(main())


def test_simultaneous_close_needs_no_timeout(server):
    async def main():
        ends, (one, other) = [Reader(close_s=600), Reader(close_s=600)], sockets()
        await asyncio.gather(
            start_tls(ends[0].connection, one, tls.client_context(), 30),
            start_tls(ends[1].connection, other, server, 30),
        )
        for end in ends:
            end.connection.send(Channel.JOB, bytes(100_000))
            end.connection.finish()
        await asyncio.wait_for(asyncio.gather(*(end.connection.closed() for end in ends)), 30)

    asyncio.run(main())


def test_output_is_sent_after_remote_half_close(server):
    async def main():
        reader, sent = Reader(close_s=60), [bytes(1_000_000)]
        with await beside_blocking(reader, server, 32 * 1024) as line:
            for payload in sent:
                reader.connection.send(Channel.JOB, payload)
            reader.connection.finish()
            socket.socket.shutdown(line, socket.SHUT_WR)
            assert await asyncio.to_thread(b"".join, iter(line.recv, b"")) == framed(sent)
            await reader.connection.closed()
        reader.connection.abort()

    asyncio.run(main())


def test_truncated_frame_releases_target(server):
    async def main():
        reader = Reader()
        reader.parts, reader.connection.find_target = [], reader.divert
        with await beside_blocking(reader, server) as line:
            line.sendall(framed([bytes(900_000)])[:30_000])
        await reader.ended
        reader.frames[0].clear()  # refused while there is a view of it
        assert 0 < sum(reader.parts) < 30_000

    asyncio.run(main())


@pytest.mark.parametrize("megabytes", [1, 7])
def test_slow_reader_stays_and_stalled_reader_is_dropped(server, megabytes):
    async def main():
        reader = Reader(stalled_s=1.5)
        with await beside_blocking(reader, server, 32 * 1024) as line:
            for _ in range(megabytes):
                reader.connection.send(Channel.JOB, bytes(1_000_000))
            for _ in range(40):
                await asyncio.to_thread(line.recv, 16 * 1024)
                await asyncio.sleep(0.1)
            assert not reader.ended.done()
            assert (await asyncio.wait_for(reader.ended, 30)).kind == "timeout"

    run_steadily(main())


def test_tampered_record_closes_after_earlier_frames(server):
    async def main():
        reader = Reader()
        with await beside_blocking(reader, server) as line:
            line.sendall(framed([b"sound"]))
            socket.socket.send(line, b"\x17\x03\x03\x00\x40" + bytes(64))
            assert "broke" in (await asyncio.wait_for(reader.ended, 30)).reason
        assert reader.frames == [b"sound"]

    asyncio.run(main())


@pytest.mark.parametrize(
    ("answer", "error"), [(b"HTTP/1.1 400 Bad Request\r\n", ssl.SSLError), (b"", TimeoutError), (None, ConnectionError)]
)
def test_a_failed_handshake_raises_and_closes_the_socket(answer, error):
    async def main():
        one, other = sockets()
        with other:
            other.close() if answer is None else other.sendall(answer)
            with pytest.raises(error):
                await start_tls(Reader().connection, one, tls.client_context(), 0.2 if answer == b"" else 30)
            await asyncio.sleep(0)
            assert one.fileno() == -1

    asyncio.run(main())


@pytest.mark.parametrize("closes", [False, True])
def test_slow_handlers_yield_and_lose_no_frame(server, closes):
    class Slow(Reader):
        def frame_received(self, connection, channel, payload):
            super().frame_received(connection, channel, payload)
            time.sleep(0.004)

    async def main():
        reader, sent, seen = Slow(), [bytes([number]) for number in range(30)], set()
        with await beside_blocking(reader, server) as line:
            line.sendall(framed(sent))
            if closes:
                line.setblocking(False)
                with pytest.raises(ssl.SSLWantReadError):
                    line.unwrap()
            while len(reader.frames) < len(sent) and not reader.ended.done():
                seen.add(len(reader.frames))
                await asyncio.sleep(0)
        assert reader.frames == sent
        assert closes or len(seen) >= 10
        await reader.ended

    asyncio.run(main())
