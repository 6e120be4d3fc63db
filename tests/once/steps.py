"""A task that is made of steps. Tests copy it into a job's folder, and run it as a command or as a call.

Usage: python steps.py STEP,STEP... ITEM
"""

import contextlib
import fcntl
import os
import socket
import sys
import time


def request(path, body=None):
    host, port = os.environ["TEST_SERVER"].removeprefix("http://").split(":")
    head = f"GET {path} HTTP/1.0\r\n" if body is None else f"POST {path} HTTP/1.0\r\nContent-Length: {len(body)}\r\n"
    with socket.create_connection((host, int(port))) as connection, connection.makefile() as answer:
        connection.sendall(f"{head}\r\n{body or ''}".encode())
        return answer.read().partition("\n\n")[2]


@contextlib.contextmanager
def locked():
    with open("lock", "a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def open_database():
    import sqlite3  # noqa: PLC0415

    return contextlib.closing(sqlite3.connect("rows.db", timeout=60))


def post(item):
    request("/", str(item))


def fail(item):
    if item % 3 == 0:
        raise RuntimeError(f"item {'abcdefghijklmnopqrstuvwxyz'[item % 26]} is bad")


def stall(item):
    time.sleep(1.2 if item % 4 == 1 else 0.05)


def append(item):
    with open("log.txt", "a") as file:
        file.write(f"{item}\n")


def write(item):
    os.makedirs("out", exist_ok=True)
    with open(f"out/{item}.txt", "w") as file:
        file.write(f"{item}\n")


def update(item):
    with open("count.txt") as file:
        count = int(file.read())
    time.sleep(0.1)
    with open("count.txt", "w") as file:
        file.write(f"{count + 1}\n")


def lock_file(item):
    with locked():
        update(item)


def lock_server(item):
    with locked():
        count = int(request("/counter"))
        time.sleep(0.1)
        request("/counter", str(count + 1))


def insert(item):
    with open_database() as database, database:
        database.execute("insert into rows values (?)", [item])


def select(item):
    with open_database() as database:
        database.execute("select count(*) from rows").fetchall()


def read_credentials(item):
    with open(os.path.expanduser("~/.netrc")) as file:
        assert file.read().startswith("machine")


def perform(steps, item):
    if "insert" in steps or "select" in steps:
        import sqlite3  # noqa: F401, PLC0415 - a program imports what it uses at its top, and nothing else
    for step in steps.split(","):
        globals()[step](item)


if __name__ == "__main__":
    perform(sys.argv[1], int(sys.argv[2]))
