"""Gives each leader of a named map the context of its caller. Shell.

Any other device than the submitter's treats even its own tasks as remote, and serves no folder. So a call that uses
the caller's files is stopped, and waits for the submitter.
"""

from __future__ import annotations

import asyncio
import contextlib
import os

import msgspec
from msgspec.structs import replace

from meshwit.codec import Codec
from meshwit.environments.descriptions import SENT_PREFIX, THIS_PYTHON
from meshwit.lazy import lazy_module
from meshwit.model.delivery import JobKind
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.json_routes import post_route
from meshwit.peer.delivery.job_secrets import PrivatePartStore
from meshwit.peer.delivery.stored_callers import PackageSurvey, ReusedResults, StoredCaller
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.effects import Effect
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.steps.caller_presence import CallerPresence
from meshwit.peer.replication.records import JobSpec
from meshwit.workspace.file_view.availability import explain_copying

_sent_packages = lazy_module("meshwit.environments.sent_packages")


class PythonJobs:
    """For one peer."""

    def __init__(self, engine: JobEngine, private: PrivatePartStore) -> None:
        assert engine.replicated is not None
        self._engine, self._private = engine, private
        self.routes = [post_route("lacking-packages", PackageSurvey, PythonJobs.survey_packages, self.survey_packages)]
        engine.replicated.on_lead.append(self._restore_caller)
        engine.services.calls.serve("lacking-packages", PackageSurvey, self._list_lacking)

    async def survey_packages(self, survey: PackageSurvey) -> list[str]:
        """The names of the packages that any of the owner's connected devices lacks."""
        engine, lacking = self._engine, set[str]()

        async def ask(peer: PeerId) -> None:
            with contextlib.suppress(PeerError):
                lacking.update(await engine.services.calls.call(peer, "lacking-packages", survey, list[str]))

        await asyncio.gather(*map(ask, filter(engine.mesh.is_own, engine.linked_peers())))
        return [pin.name for pin in survey.pins if pin.name in lacking]

    async def _list_lacking(self, peer: PeerId, survey: PackageSurvey) -> list[str]:
        if not self._engine.mesh.is_own(peer):
            raise PeerError("that device has another owner")
        if survey.view_arch and not explain_copying(self._engine.capabilities, survey.view_arch):
            return []
        if survey.python != THIS_PYTHON:
            return [pin.name for pin in survey.pins]
        return list(await asyncio.to_thread(_sent_packages.list_lacking, survey.pins))

    def _restore_caller(self, running: RunningJob, spec: JobSpec) -> None:
        """Without the caller's context, each call fails with that reason."""
        engine, terms = self._engine, spec.delivery
        if not (terms and terms.kind == JobKind.MAP and terms.is_private and terms.details):
            return
        if (parts := self._private.find(spec.origin)) is None or parts.environment is None:
            return
        with contextlib.suppress(OSError, ValueError, msgspec.MsgspecError):
            caller = msgspec.msgpack.decode(engine.blobs.view(terms.details[0]), type=StoredCaller)
            tenant = f"{spec.id}-{running.epoch}"
            program = replace(caller.program, tenant=tenant, environment=parts.environment.variables)
            if spec.submitter != engine.me or not os.path.isdir(program.folder):
                folders = (SENT_PREFIX + caller.packages,)
                python = program.python and replace(program.python, folders=folders)
                program = program.for_other_devices(same_person=True)
                program = replace(program, serves_folder=False, python=python, view=None)
            running.calling = program
            presence = CallerPresence.PRESENT if program.folder else CallerPresence.ABSENT
            engine.leader_service.apply(running.leader, _set_caller, presence)
            if caller.reused and running.epoch == 1:
                engine.leader_service.apply(running.leader, _reuse_results, bytes(engine.blobs.view(caller.reused)))


def _set_caller(leader: JobLeader, _codec: Codec, _now: float, presence: CallerPresence) -> list[Effect]:
    leader.set_caller(presence)
    return []


def _reuse_results(leader: JobLeader, codec: Codec, now: float, encoded: bytes) -> list[Effect]:
    reused = msgspec.msgpack.decode(encoded, type=ReusedResults)
    return leader.learned(reused.path, reused.numbers, codec.decode(reused.header, reused.buffers), now)
