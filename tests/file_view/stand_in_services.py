"""Small servers that behave as services of a desktop do: `python stand_in_services.py KIND ARGUMENT...`."""

import os
import socket
import socketserver
import struct
import sys
import threading

USER = 61_001


def start(kind, address, handle):
    if isinstance(address, str):
        os.makedirs(os.path.dirname(address), exist_ok=True)
    kind.allow_reuse_address = True
    threading.Thread(target=kind(address, lambda request, client, _: handle(request, client)).serve_forever).start()


def resolve(query):
    """Give every name the address 127.0.0.77; see RFC 1035."""
    question = query[12 : query.index(0, 12) + 5]
    is_ipv4 = question[-3] == 1
    record = struct.pack(">HHHIH", 0xC00C, 1, 1, 60, 4) + socket.inet_aton("127.0.0.77")
    return query[:2] + struct.pack(">5H", 0x8180, 1, is_ipv4, 0, 0) + question + record * is_ipv4


def serve_names():
    """Listen on both protocols, as the stub of systemd-resolved does."""

    def answer_stream(connection, _):
        while size := connection.recv(2, socket.MSG_WAITALL):
            reply = resolve(connection.recv(int.from_bytes(size), socket.MSG_WAITALL))
            connection.sendall(len(reply).to_bytes(2) + reply)

    start(socketserver.UDPServer, ("127.0.0.53", 53), lambda got, client: got[1].sendto(resolve(got[0]), client))
    start(socketserver.ThreadingTCPServer, ("127.0.0.53", 53), answer_stream)


def serve_accounts(path):
    """Know an account that no file lists, in the protocol of glibc's nscd."""

    def answer(connection, _):
        request = connection.recv(1024)
        kind, key = request[4], request[12:-1]
        if kind in (0, 1) and key in (b"labuser", b"%d" % USER):
            texts = b"labuser\0", b"dummy-hash\0", b"Lab User\0", b"/home/labuser\0", b"/bin/sh\0"
            sizes = list(map(len, texts))
            connection.sendall(struct.pack("9i", 2, 1, *sizes[:2], USER, USER, *sizes[2:]) + b"".join(texts))
        elif kind in (2, 3) and key in (b"lab", b"%d" % USER):
            connection.sendall(struct.pack("6i", 2, 1, 4, 2, USER, 0) + b"lab\0x\0")

    start(socketserver.UnixStreamServer, path, answer)


def serve_greeting(text, *places):
    """Send a text to whoever connects to one of these ports or socket files."""
    for place in places:
        kind = socketserver.TCPServer if place.isdigit() else socketserver.UnixStreamServer
        address = ("127.0.0.1", int(place)) if place.isdigit() else place
        start(kind, address, lambda connection, _: connection.sendall(text.encode()))


if __name__ == "__main__":
    os.umask(0)
    {"names": serve_names, "accounts": serve_accounts, "greeting": serve_greeting}[sys.argv[1]](*sys.argv[2:])
    print("ready", flush=True)
    threading.Event().wait()
