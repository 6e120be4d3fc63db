"""`python -m meshwit.client.render.deferred_scene HASH FILE`: reads the scene of a render that is about to start.

HASH names its `RenderDetails`. The `RenewedInputs` are written to FILE.
"""

import os
import sys
from pathlib import Path

import msgspec

from meshwit.client.errors import CommandError
from meshwit.client.executor.executor import Executor
from meshwit.client.jobs.compiling import installed_registry
from meshwit.client.render.frame_jobs import build_request
from meshwit.client.render.scene_reading import plan_work, read_scene, report_scene_errors, store_inputs
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.peer.delivery.scene_refresh import RenewedInputs
from meshwit.peer.replication.record_builder import content_of
from meshwit.plugins.blender.render_work import RenderDetails


def main(details_hash: str, target: Path) -> str | None:
    """Returns the error, if any."""
    store = BlobStore(user_folder())
    submitted = msgspec.msgpack.decode(bytes(store.view(details_hash)), type=RenderDetails)
    request = submitted.deferred
    assert request is not None
    for name, value in submitted.variables.items():
        os.environ.pop(name, None)
        if value is not None:
            os.environ[name] = value
    try:
        with report_scene_errors(request.blend), Executor() as executor:
            found = read_scene(executor, request)
            job = build_request(*store_inputs(plan_work(request, found, submitted.work.order), found), request.queue)
    except CommandError as error:
        return " ".join(error.message.split())
    arguments, buffers = content_of(installed_registry().codec(store.wire_type()), job.bind())
    renewed = RenewedInputs(job.script.text, arguments, list(map(bytes, buffers)), job.options["delivery"])
    target.write_bytes(msgspec.msgpack.encode(renewed))
    return None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2])))
