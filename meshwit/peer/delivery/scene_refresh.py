"""Gives a scheduled render the scene as it is at its start, since the job that it waited for may have changed it."""

import asyncio
import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec

from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.peer.control.api import PeerError
from meshwit.peer.replication.records import Content, JobSpec
from meshwit.system import SYSTEM


class RenewedInputs(msgspec.Struct, frozen=True):
    """The parts of a job that depend on its scene. `buffers` belong to the `arguments`."""

    text: str
    arguments: Content
    buffers: list[bytes]
    terms: DeliveryTerms

    def apply_to(self, spec: JobSpec) -> JobSpec:
        """The specification to start."""
        blobs = list(dict.fromkeys([*self.arguments.blobs, *self.terms.blobs]))
        arguments = msgspec.structs.replace(self.arguments, blobs=blobs)
        return msgspec.structs.replace(spec, text=self.text, arguments=arguments, delivery=self.terms.without_inputs())


async def renew_inputs(terms: DeliveryTerms | None, home: Path) -> RenewedInputs | None:
    """The inputs for a plan of this device; None if it has them already. Raises PeerError and OSError."""
    if terms is None or terms.kind != JobKind.RENDER or not terms.starts_at_home or terms.details is None:
        return None
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile() as log:
        target = Path(folder, "inputs")
        command = [sys.executable, "-P", "-m", "meshwit.client.render.deferred_scene", terms.details[0], str(target)]
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            **SYSTEM.python_options(os.environ | {"MESHWIT_HOME": str(home)}),
        )
        try:
            code = await process.wait()
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
        if code:
            log.seek(0)
            reason = log.read().decode(errors="replace").strip().rpartition("\n")[2]
            raise PeerError(f"the scene cannot be read: {reason}")
        return msgspec.msgpack.decode(await asyncio.to_thread(target.read_bytes), type=RenewedInputs)
