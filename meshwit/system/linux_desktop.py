"""Ask the user's Linux desktop how long its keyboard and mouse have been idle, and keep it from sleeping.

Wayland compositors such as KWin and Sway have the ext-idle-notify protocol, GNOME has a D-Bus service instead, and X
servers have the MIT-SCREEN-SAVER extension. Xwayland is never asked, since it sees only the input of its own windows.
"""

import atexit
import contextlib
import ctypes
import os
import socket
import struct
import sys
import threading
import time
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module

assert sys.platform == "linux" or not TYPE_CHECKING

_jeepney, _dbus = lazy_module("jeepney"), lazy_module("jeepney.io.blocking")

TIMEOUT_S: Final = 1.0
_NOTIFY_AFTER_MS: Final = 1000
_DISPLAY, _REGISTRY, _CALLBACK, _SEAT, _NOTIFIER, _NOTIFICATION = range(1, 7)
"""Ids of the Wayland objects, in the order of their creation."""
_REASON: Final = "A job is running"
_SUSPEND_WHEN_IDLE: Final = 4
_INHIBITORS: Final = (
    ("SYSTEM", "org.freedesktop.login1", "/org/freedesktop/login1", ".Manager", ("idle", "meshwit", _REASON, "block")),
    (
        "SESSION",
        "org.gnome.SessionManager",
        "/org/gnome/SessionManager",
        "",
        ("meshwit", 0, _REASON, _SUSPEND_WHEN_IDLE),
    ),
    (
        "SESSION",
        "org.freedesktop.PowerManagement",
        "/org/freedesktop/PowerManagement/Inhibit",
        ".Inhibit",
        ("meshwit", _REASON),
    ),
)
"""The bus, service, object, suffix of the interface, and arguments of `Inhibit`, for logind, GNOME, and KDE or Xfce.

Desktops have their own timers. Logind's `sleep` lock would stop those too, but also the user's own request to sleep.
"""


class DesktopInput:
    """Asks the desktop about input. Thread-safe. Each call finds it anew, since a service may start before a login."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._wayland: _WaylandIdle | None = None

    def idle_s(self) -> float | None:
        """Seconds since the last input; None if there is no desktop or it does not say."""
        runtime = Path(os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}")
        compositor = (
            runtime / name
            if (name := os.environ.get("WAYLAND_DISPLAY"))
            else min(runtime.glob("wayland-[0-9]"), default=None)
        )
        if compositor is None and os.environ.get("DISPLAY", "").startswith(":"):  # not one that SSH forwards
            return _x11_idle_s(os.environ["DISPLAY"])
        with self._lock:
            try:
                if compositor is not None:
                    self._wayland = self._wayland or _WaylandIdle(compositor)
                    if (seconds := self._wayland.idle_s()) is not None:
                        return seconds
            except OSError, struct.error:
                self.close()
        return _gnome_idle_s(runtime / "bus")

    def close(self) -> None:
        """Disconnect from the compositor."""
        if self._wayland is not None:
            self._wayland.connection.close()
            self._wayland = None


DESKTOP: Final = DesktopInput()
atexit.register(DESKTOP.close)


@contextlib.contextmanager
def inhibit_idle_sleep() -> Iterator[None]:
    """Hold an inhibitor of each service that answers. They end with their connection or descriptor."""
    runtime = os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}"
    buses = {"SYSTEM": "unix:path=/run/dbus/system_bus_socket", "SESSION": f"unix:path={runtime}/bus"}
    with contextlib.ExitStack() as stack:
        for bus, service, path, suffix, arguments in _INHIBITORS:
            address = os.environ.get(f"DBUS_{bus}_BUS_ADDRESS") or buses[bus]
            with contextlib.suppress(OSError, ValueError, RuntimeError, ImportError, _jeepney.DBusErrorResponse):
                connection = stack.enter_context(_dbus.open_dbus_connection(address, enable_fds=True))
                signature = "".join("s" if isinstance(argument, str) else "u" for argument in arguments)
                target = _jeepney.DBusAddress(path, service, service + suffix)
                call = _jeepney.new_method_call(target, "Inhibit", signature, arguments)
                call.header.flags |= _jeepney.MessageFlag.no_auto_start
                for value in connection.send_and_get_reply(call, timeout=TIMEOUT_S).body:
                    if isinstance(value, _jeepney.FileDescriptor):
                        stack.enter_context(value)
        yield


class _WaylandIdle:
    """A Wayland client that is notified when input stops and resumes. Idle time counts from its connection."""

    def __init__(self, path: Path) -> None:
        self.connection = socket.socket(socket.AF_UNIX)
        self._path = path
        self._unread = b""
        self._is_supported: bool | None = None
        self._idle_since: float | None = None

    def idle_s(self) -> float | None:
        if self._is_supported is None:
            self._is_supported = self._subscribe()
            self.connection.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            for sender, opcode, _ in self._events():
                if sender == _NOTIFICATION:  # `idled` or `resumed`
                    self._idle_since = time.monotonic() - _NOTIFY_AFTER_MS / 1000 if opcode == 0 else None
        if not self._is_supported:
            return None
        return 0.0 if self._idle_since is None else time.monotonic() - self._idle_since

    def _subscribe(self) -> bool:
        self.connection.settimeout(TIMEOUT_S)
        self.connection.connect(str(self._path))
        self._request(_DISPLAY, 1, struct.pack("I", _REGISTRY))  # `get_registry`
        self._request(_DISPLAY, 0, struct.pack("I", _CALLBACK))  # `sync`
        offered: dict[bytes, bytes] = {}
        for sender, opcode, body in self._events():
            if sender == _CALLBACK:
                break
            if (sender, opcode) == (_REGISTRY, 0):  # `global`: number, interface, version
                offered.setdefault(body[8:].partition(b"\0")[0], body[:-4])
        if (notifier := b"ext_idle_notifier_v1") in offered:
            request = 1, struct.pack("III", _NOTIFICATION, _NOTIFY_AFTER_MS, _SEAT)
        else:  # its predecessor, which has the same events
            notifier, request = b"org_kde_kwin_idle", (0, struct.pack("III", _NOTIFICATION, _SEAT, _NOTIFY_AFTER_MS))
        for interface, new_id in ((b"wl_seat", _SEAT), (notifier, _NOTIFIER)):
            if interface not in offered:
                return False
            self._request(_REGISTRY, 0, offered[interface] + struct.pack("II", 1, new_id))  # `bind`, version 1
        self._request(_NOTIFIER, *request)
        return True

    def _request(self, target: int, opcode: int, body: bytes) -> None:
        self.connection.sendall(struct.pack("II", target, (8 + len(body)) << 16 | opcode) + body)

    def _events(self) -> Iterator[tuple[int, int, bytes]]:
        while True:
            sender, word = struct.unpack_from("II", self._unread.ljust(8, b"\0"))
            if len(self._unread) >= (size := max(8, word >> 16)):
                body, self._unread = self._unread[8:size], self._unread[size:]
                yield sender, word & 0xFFFF, body
            elif received := self.connection.recv(65536):
                self._unread += received
            else:
                raise ConnectionResetError


def _gnome_idle_s(bus: Path) -> float | None:
    service = "org.gnome.Mutter.IdleMonitor"
    with contextlib.suppress(OSError, ValueError, ImportError):
        if bus.is_socket():
            address = _jeepney.DBusAddress("/org/gnome/Mutter/IdleMonitor/Core", service, service)
            with _dbus.open_dbus_connection(f"unix:path={bus}") as connection:
                reply = connection.send_and_get_reply(
                    _jeepney.new_method_call(address, "GetIdletime"), timeout=TIMEOUT_S
                )
            if reply.body and isinstance(reply.body[0], int):
                return reply.body[0] / 1000
    return None


class _Extension(ctypes.Structure):
    _fields_ = (("name", ctypes.c_char_p), ("global_id", ctypes.c_int))


class _Request(ctypes.Structure):
    _fields_ = (
        ("count", ctypes.c_size_t),
        ("extension", ctypes.POINTER(_Extension)),
        ("opcode", ctypes.c_uint8),
        ("is_void", ctypes.c_uint8),
    )


class _Screens(ctypes.Structure):
    _fields_ = (("root", ctypes.POINTER(ctypes.c_uint32)), ("remaining", ctypes.c_int), ("index", ctypes.c_int))


_QUERY_INFO: Final = _Request(1, ctypes.pointer(_Extension(b"MIT-SCREEN-SAVER", 0)), 1, 0)


@cache
def _xcb() -> ctypes.CDLL | None:
    """Every X11 desktop has libxcb. Xlib would end this process if the server stops during a request."""
    try:
        xcb = ctypes.CDLL("libxcb.so.1")
    except OSError:
        return None
    for function in (xcb.xcb_connect, xcb.xcb_get_setup, xcb.xcb_wait_for_reply):
        function.restype = ctypes.POINTER(ctypes.c_uint32)
    xcb.xcb_setup_roots_iterator.restype = _Screens
    return xcb


def _x11_idle_s(display: str) -> float | None:
    if (xcb := _xcb()) is None:
        return None
    connection = xcb.xcb_connect(os.fsencode(display), None)
    try:
        if xcb.xcb_connection_has_error(connection):
            return None
        body = (ctypes.c_uint32 * 2)(0, xcb.xcb_setup_roots_iterator(xcb.xcb_get_setup(connection)).root[0])
        vectors = (ctypes.c_size_t * 6)(0, 0, 0, 0, ctypes.addressof(body), 8)  # libxcb uses two in front of ours
        first = ctypes.byref(vectors, 4 * ctypes.sizeof(ctypes.c_size_t))
        sequence = xcb.xcb_send_request(connection, 1, first, ctypes.byref(_QUERY_INFO))
        if not (reply := xcb.xcb_wait_for_reply(connection, sequence, None)):
            return None
        milliseconds: int = reply[4]
        ctypes.CDLL(None).free(reply)
        return milliseconds / 1000
    finally:
        xcb.xcb_disconnect(connection)
