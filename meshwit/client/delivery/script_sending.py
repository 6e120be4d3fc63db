"""The `DeliveryTerms` of a script that is detached or scheduled."""

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import msgspec

from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.folder_sending import add_folder, await_folder, has_own_standby
from meshwit.client.delivery.sending_ahead import KEEP_ON, await_standby
from meshwit.client.jobs.compiling import installed_registry
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.lang import compiled_script as ir
from meshwit.model.delivery import ScriptDetails
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_messages import Submit
from meshwit.peer.delivery.script_inputs import ScriptInputs


class ScriptSending:
    """Sends one script ahead. `out` is None if its caller takes the values itself. Methods raise PeerError."""

    def __init__(
        self, script: ir.CompiledScript, job: ir.CheckedJob, out: Path | None, say: Callable[[str], None]
    ) -> None:
        self._script, self._job, self._say = script, job.name, say
        self._out = b"" if out is None else os.fsencode(out.absolute())
        self._obstacle = ""

    def complete(self, peer: ControlClient, submit: Submit, arguments: Sequence[Any]) -> Submit:
        """Add the terms, if the job has files."""
        inputs = ScriptInputs(self._script, self._job, arguments, ScriptDetails(self._out, submit.only or []))
        if not (inputs.uses_folder or inputs.details.out):
            return submit
        if inputs.uses_folder:
            self._obstacle = inputs.find_obstacle(installed_registry().owners, len(submit.roots), submit.standbys)
            if not (self._obstacle or has_own_standby(peer)):
                self._obstacle = "no other device of yours is online"
        try:
            terms = inputs.make_terms(store := BlobStore(user_folder()))
            if inputs.uses_folder and not self._obstacle:
                terms, manifest = inputs.describe(terms, Path(submit.roots[0]), store, os.environ)
                terms = add_folder(terms, manifest, submit.queue, peer, self._say)
        except (OSError, ValueError) as reason:
            raise PeerError(f"the job's files cannot be sent ahead: {reason}") from None
        return msgspec.structs.replace(submit, delivery=terms) if terms.folder else submit

    def report(self, peer: ControlClient, job: str, submit: Submit) -> None:
        """Say whether this device may be switched off, once that is so."""
        terms = submit.delivery
        if self._obstacle:
            self._say(f"its files cannot be sent ahead, since {self._obstacle}: {KEEP_ON}")
        elif terms is not None and terms.manifest is None:
            await_standby(peer, job, self._say)
        elif terms is not None and not terms.starts_at_home:
            runs_programs = terms.programs is not None
            await_folder(peer, job, self._say, runs_programs=runs_programs, is_scheduled=submit.queue.is_scheduled)
