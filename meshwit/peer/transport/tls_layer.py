"""TLS between a connection and the plain transport of its socket. Adapter.

It stands in for the layer of asyncio, which needs a turn of the loop for each 256 KiB and copies large messages more
often. Here a turn moves megabytes, of which OpenSSL gets a slice at a time, so that its copies stay in the cache of a
core. Handshake and records are those of `ssl`: the other end may use any implementation of TLS.
"""

import asyncio
import contextlib
import socket
import ssl
from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from meshwit.cancel_shield import wait_shielded
from meshwit.peer.transport.frames import Payload

ENCRYPTED_BYTES: Final = 256 * 1024
"""Bytes per system call."""
TURN_S: Final = 0.003
"""Time budget for reading or writing per loop iteration. With CPU-bound threads running, each OpenSSL call waits for
the GIL."""
READ_BYTES_MIN: Final = 16 * 1024
READ_BYTES_MAX: Final = 256 * 1024
"""The buffer for input doubles each time that a read fills it, and is small again after `_SHORT_READS` short ones."""
_SHORT_READS: Final = 32
_HALF_A_PAGE: Final = 2048


async def start_tls(
    protocol: asyncio.BufferedProtocol,
    sock: socket.socket,
    context: ssl.SSLContext,
    within_s: float,
    received: bytes = b"",
) -> None:
    """Connects `protocol` to a socket through TLS, as the side that `context` is made for.

    `received` holds bytes that were already read from the socket.

    Raises TimeoutError, ssl.SSLError and other OSErrors; the socket is closed then.
    """
    layer = TlsLayer(protocol, context, sock, received)
    await asyncio.get_running_loop().create_connection(lambda: layer, sock=sock)
    try:
        async with asyncio.timeout(within_s):
            error = await wait_shielded(layer.shaken)
    except BaseException:
        layer.abort()
        raise
    if error is not None:
        raise error


def _input_buffer(size: int) -> memoryview:
    """A buffer offset by half a page. OpenSSL's buffer is allocated next and would otherwise be whole pages plus a
    few bytes away, which makes copies ten times slower on AMD Zen 3."""
    return memoryview(bytearray(size + 2 * _HALF_A_PAGE))[_HALF_A_PAGE:-_HALF_A_PAGE]


class TlsLayer(asyncio.BufferedProtocol, asyncio.Transport):
    """Acts as the protocol of a socket's transport and, once TLS is up, as the transport of `protocol`.

    Input already read is delivered even after `pause_reading`. `close` waits for the other end to close, so that
    unread input does not reset the connection; the owner bounds that wait with `abort`.

    Attributes:
        shaken: completes with the handshake, with the error if it failed.
    """

    _plain: asyncio.Transport

    def __init__(
        self, protocol: asyncio.BufferedProtocol, context: ssl.SSLContext, sock: socket.socket, received: bytes = b""
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.shaken: asyncio.Future[OSError | None] = self._loop.create_future()
        self._protocol = protocol
        self._socket = sock
        self._reads_on = isinstance(self._loop, asyncio.SelectorEventLoop)  # other loops have their own read in flight
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._incoming.write(received)
        self._tls = context.wrap_bio(self._incoming, self._outgoing, context.protocol == ssl.PROTOCOL_TLS_SERVER)
        self._input = _input_buffer(READ_BYTES_MIN)
        self._short_reads = 0
        self._waiting: deque[Payload] = deque()
        self._waiting_bytes = 0
        self._unsent_max = 64 * 1024
        self._paused = False
        self._is_up = False
        self._closing = False
        self._input_ended = self._output_ended = self._is_lost = False
        self._sending: asyncio.Handle | None = None
        self._error: OSError | None = None

    # --- as the protocol of the socket ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._plain = transport
        transport.set_write_buffer_limits(high=0)
        self.buffer_updated(0)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._input

    def buffer_updated(self, nbytes: int) -> None:
        until = self._loop.time() + TURN_S
        try:
            while self._process_input(nbytes) and self._reads_on and self._loop.time() < until:
                nbytes = self._read_more()
        except ssl.SSLError as error:
            self._error = error
        if self._outgoing.pending and not self._plain.is_closing():
            self._plain.write(self._outgoing.read())
        if self._error is not None:
            self.abort()

    def eof_received(self) -> bool:
        """Closes, after all that was written."""
        self._input_ended = True
        if self._is_up:
            self._protocol.eof_received()
            self._closing = True
            self._send_soon()
        return self._is_up

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_lost = True
        self._waiting.clear()
        if self._is_up:
            self._protocol.connection_lost(self._error or exc)
        else:
            broken = exc if isinstance(exc, OSError) else ConnectionResetError("the connection was closed")
            self.shaken.set_result(self._error or broken)

    def resume_writing(self) -> None:
        self._send_soon()  # the transport is in the middle of its own write

    def _process_input(self, nbytes: int) -> bool:
        """Process input; True if it filled the buffer and more can be read."""
        is_full = nbytes == len(self._input)
        self._incoming.write(self._input[:nbytes])
        self._fit_input(nbytes)
        if not self._is_up:
            self._do_handshake()
        if self._is_up:
            self._decrypt()
        return is_full and self._plain.is_reading()

    def _read_more(self) -> int:
        try:
            return self._socket.recv_into(self._input)
        except OSError:  # empty or broken: the transport will detect the end
            return 0

    def _do_handshake(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        self._is_up = True
        self.shaken.set_result(None)
        self._protocol.connection_made(self)

    def _decrypt(self) -> None:
        """Fills one buffer of the protocol after the other, until no whole record is left."""
        read: Any = self._tls.read
        protocol, more = self._protocol, True
        if self.is_closing():
            self._incoming.read()
        while more and not self.is_closing():
            room: Any = protocol.get_buffer(-1)
            size = left = len(room)
            count = 1
            try:
                while left and count:
                    count = read(left, room[-left:])
                    left -= count
            except ssl.SSLWantReadError:
                more = False
            except ssl.SSLZeroReturnError:
                count = 0
            finally:
                if left < size:
                    protocol.buffer_updated(size - left)
            if not count:  # the other end has closed
                self.eof_received()

    def _fit_input(self, nbytes: int) -> None:
        size = len(self._input)
        self._short_reads = self._short_reads + 1 if nbytes < READ_BYTES_MIN else 0
        if nbytes == size < READ_BYTES_MAX:
            self._input = _input_buffer(2 * size)
        elif self._short_reads == _SHORT_READS:
            self._input = _input_buffer(READ_BYTES_MIN)

    # --- as the transport of the protocol ------------------------------------------------------------------------

    def write(self, data: Payload) -> None:
        self.writelines([data])

    def writelines(self, list_of_data: Iterable[Payload]) -> None:
        """Send byte buffers, which must not change afterwards; drop them if the connection is closing."""
        if not self.is_closing():
            for part in filter(None, list_of_data):
                self._waiting.append(part)
                self._waiting_bytes += len(part)
            if self._sending is None:
                self._send()
            else:
                self._regulate()

    def close(self) -> None:
        if not self.is_closing():
            self._closing = True
            self._plain.resume_reading()
            self._send_soon()

    def abort(self) -> None:
        if not self._is_lost:
            self._plain.abort()

    def is_closing(self) -> bool:
        return self._closing or self._plain.is_closing()

    def pause_reading(self) -> None:
        self._plain.pause_reading()

    def resume_reading(self) -> None:
        self._plain.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._unsent_max = high or 0

    def get_write_buffer_size(self) -> int:
        return self._waiting_bytes + self._plain.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._tls if name == "ssl_object" else self._plain.get_extra_info(name, default)

    def _send_soon(self) -> None:
        if self._sending is None:
            self._sending = self._loop.call_soon(self._send)

    def _send(self) -> None:
        """Encrypt at most one slice more than the socket accepts."""
        self._sending = None
        plain, until = self._plain, self._loop.time() + TURN_S
        while self._waiting and not plain.get_write_buffer_size() and not plain.is_closing():
            plain.write(self._next_records())
            if self._waiting and self._loop.time() > until:
                self._send_soon()
                break
        if plain.is_closing():
            return
        if self._closing:
            self._end_output()
        else:
            self._regulate()

    def _regulate(self) -> None:
        if self._paused != (self.get_write_buffer_size() > self._unsent_max):
            self._paused = not self._paused
            (self._protocol.pause_writing if self._paused else self._protocol.resume_writing)()

    def _next_records(self) -> bytes:
        waiting, room = self._waiting, ENCRYPTED_BYTES
        while waiting and room:
            part = waiting.popleft()
            if len(part) > room:
                waiting.appendleft(memoryview(part)[room:])
                part = memoryview(part)[:room]
            self._tls.write(part)
            room -= len(part)
        self._waiting_bytes -= ENCRYPTED_BYTES - room
        return self._outgoing.read()

    def _end_output(self) -> None:
        """Signal the end of the stream to the other side, once all data is encrypted."""
        if self._waiting:
            return
        if not self._output_ended:
            self._output_ended = True
            self._incoming.read()
            with contextlib.suppress(ssl.SSLError):  # it asks for the other end's notice, which nobody waits for
                self._tls.unwrap()
            self._plain.write(self._outgoing.read())
            with contextlib.suppress(OSError):
                self._plain.write_eof()
        if self._input_ended:
            self._plain.close()
