"""The worker's side of a run in place.

Without a supervisor, one program runs at a time. That of a request may have ended with its leader while the
request waited.
"""

import contextlib
import os
import socket
from pathlib import Path
from typing import Final

import msgspec

from meshwit.programs.in_place import channel
from meshwit.programs.in_place.channel import Begin, Company, Decision, End, TurnAnswer, receive, send
from meshwit.programs.in_place.folder_lock import hold_folder, mark_run
from meshwit.programs.messages import RunReply, RunRequest
from meshwit.programs.running_program import RunningProgram

NESTING_VARIABLE: Final = "MESHWIT_RUN_NESTING"
"""A run that holds a folder's lock may start a job there, whose runs need another lock."""


def run_in_place(program: RunningProgram, folder: Path, private: Path, why: str) -> RunReply:
    """Run a program in the caller's folder when its turn has come. Raises OSError if it cannot start.

    Args:
        why: see `RunReply.why_in_place`; empty if the request itself asks for that.
    """
    request, nesting = program.request, program.variables.get(NESTING_VARIABLE, "")
    company = Company.NONE if request.alone else Company.CHECKED if why or request.takes_turns else Company.ANY
    lock = f"runs{nesting}"
    if company is not Company.ANY:
        program.variables[NESTING_VARIABLE] = f"{nesting}+"
    if (connection := _connect(request, program.proof)) is None:
        with contextlib.nullcontext() if company is Company.ANY else hold_folder(folder, lock):
            program.claims.start_in_place()
            return msgspec.structs.replace(program.run(private, folder), why_in_place=why)
    with connection:
        paths = request.named, request.patterns, request.rewritten, request.append_only
        send(connection, Begin(company, lock, os.fsencode(program.host.scratch), request.command, *paths))
        if error := receive(connection, TurnAnswer).error:
            raise OSError(os.fsdecode(error))
        with contextlib.nullcontext() if company is Company.ANY else mark_run(folder, lock):
            program.claims.start_in_place()
            reply = msgspec.structs.replace(program.run(private, folder), why_in_place=why)
        try:
            send(connection, End(not reply.failure, is_finished=not (reply.timed_out or reply.signal)))
            error = receive(connection, TurnAnswer).error
        except OSError:  # an exception would mean that the program has not started
            return reply
    reply = msgspec.structs.replace(reply, is_journalled=True)
    return reply.failed("; ".join(filter(None, (reply.failure, error.decode(errors="replace"))))) if error else reply


def agree_on_place(request: RunRequest, secret: str, why: str | None = None) -> str | None:
    """Propose a `Decision`, or with None only ask for it. Returns the one that holds."""
    with contextlib.suppress(OSError), _connect(request, secret) or contextlib.nullcontext() as connection:
        if connection is not None:
            send(connection, Decision(None if why is None else os.fsencode(why)))
            agreed = receive(connection, Decision).why
            return None if agreed is None else os.fsdecode(agreed)
    return why


def _connect(request: RunRequest, secret: str) -> socket.socket | None:
    if not (request.supervisor_port and (secret := request.supervisor_secret or secret)):
        return None
    connection = socket.socket()
    with contextlib.suppress(OSError):
        # A command that leads its job may be suspended with Ctrl-Z, and its requests do not outlive it.
        connection.settimeout(channel.GREETING_S if request.supervisor_secret else None)
        connection.connect((channel.LOOPBACK, request.supervisor_port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(secret.encode())
        if channel.read_exactly(connection, len(channel.GREETING)) == channel.GREETING:
            connection.settimeout(None)
            return connection
    connection.close()
    return None
