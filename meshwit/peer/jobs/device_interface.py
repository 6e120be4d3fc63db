"""The device resources that jobs need: worker processes, blobs, a disk, a clock and links.

`JobEngine` supplies real ones and simulations their own; `JobServices` is built from either.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from meshwit.blob import Blob, BlobSource
from meshwit.codec import Buffer, Codec
from meshwit.lang import compiled_script as ir
from meshwit.model.ids import PeerId
from meshwit.peer.exec.dedicated.pool_set import TaskPool
from meshwit.peer.exec.dedicated.sandbox import Sandbox
from meshwit.peer.forking.availability import ForkSources
from meshwit.peer.leader.process.runtime import ScriptHost, ScriptRuntime
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.plugins.registry import Registry
from meshwit.requirements.resources import NO_SUPPLY, ResourceSupply

if TYPE_CHECKING:
    from meshwit.peer.replication.store.history_store import HistoryStore
    from meshwit.peer.replication.store.job_store import JobStorage


class JobBlobs(Protocol):
    """Local and remote blobs."""

    async def fetch(self, blobs: Sequence[BlobRef], holders: Sequence[PeerId]) -> str:
        """Fetch blobs from their holders; returns the error, or an empty string."""

    def offer_shortcut(self, fetch: Callable[[PeerId, str, int], Awaitable[bool]]) -> None:
        """See `BlobService.offer_shortcut`."""

    def put(self, data: Buffer) -> Blob:
        """Stores these bytes. Raises OSError."""

    def view(self, name: str) -> Buffer:
        """The bytes of a blob that is here. Raises OSError."""

    def stored(self) -> None:
        """Note that the store has grown, so that it is pruned sooner."""

    def pin(self, hash: str) -> None:
        """Protects a blob from eviction until `unpin` was called as often."""

    def unpin(self, hash: str) -> None:
        """Undoes one `pin`."""

    def allow_eviction(self) -> None:
        """Allows eviction of blobs that are not pinned: all that stored jobs need are pinned now."""


class JobDevice(msgspec.Struct, frozen=True):
    """The resources that job services run on.

    Attributes:
        me: this peer's id.
        name: its display name.
        owners: each local activity's controller.
        capabilities: checked against requirements; None meets all.
        controllers: versions of those that can run here; None for all.
        send: sends a message to a linked peer.
        linked_peers: the currently linked peers.
        compile_script: compiles source text with a file name. Raises ScriptError.
        defaults: step settings, from a job's time and memory limits.
        open_store: opens the job store, or raises StoreError; None stores no jobs.
        past: remembers jobs whose results are gone; None remembers none.
        store: the files behind `blobs`; None in simulations.
        private: this peer's folders with keys, which no view may read.
        find_file: a blob's local file by hash and size, if present.
        wall: Unix time.
        functions: packages whose functions tasks may call by name.
        allow_pickle: tasks may carry pickles, and so arbitrary code.
        supply, pool_options, sources, sandbox: see `WorkerService`.
        package_change: see `plugins.packages.ChangeCheck`.
    """

    me: PeerId
    name: str
    registry: Registry
    codec: Codec
    owners: Mapping[str, ControllerVersion]
    capabilities: Mapping[str, object] | None
    pool: TaskPool
    blobs: JobBlobs
    send: Callable[[PeerId, PeerMessage, Sequence[Buffer]], None]
    linked_peers: Callable[[], list[PeerId]]
    compile_script: Callable[[str, str], ir.CompiledScript]
    defaults: Callable[[float | None, int | None], StepSettings]
    open_store: Callable[[], JobStorage] | None
    wall: Callable[[], float]
    functions: Sequence[str] = ()
    allow_pickle: bool = False
    supply: ResourceSupply = NO_SUPPLY
    pool_options: Mapping[str, Any] | None = None
    sources: ForkSources | None = None
    sandbox: Sandbox | None = None
    controllers: Mapping[str, str] | None = None
    package_change: Callable[[Sequence[str], str], str] = lambda *_: ""
    past: HistoryStore | None = None
    store: BlobSource | None = None
    environments_bytes: int = 0
    private: Sequence[Path] = ()
    find_file: Callable[[str, int], Path | None] = lambda *_: None
    script_processes: ScriptHost | None = None
    """Run the scripts of stored jobs; None runs them in this process."""

    def script_host(self) -> ScriptHost:
        """Where work on the values of stored jobs runs."""
        return self.script_processes or ScriptHost(ScriptRuntime(self.registry, self.codec, self.compile_script, {}))
