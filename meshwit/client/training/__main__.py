"""`python -m meshwit.client.training`: the process in which a peer runs the group of a stored training.

It reads a `TrainingOrder` from stdin, and stops when that is closed. After a failure, its last line is the reason.
"""

import _thread
import os
import signal
import sys
import threading
from pathlib import Path

import msgspec

from meshwit.client.training.process_group import StoredTraining, TrainingError, run_training
from meshwit.client.training.training_script import TrainingScript
from meshwit.client.training.training_submission import TrainingDetails
from meshwit.environments.descriptions import SENT_PREFIX
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.model.display_text import one_line
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.stored_callers import TrainingOrder
from meshwit.system.standard_streams import take_stdin
from meshwit.workspace.ahead.change_log import ChangeLog
from meshwit.workspace.ahead.file_capture import FileCapture
from meshwit.workspace.ahead.stand_in import find_stand_in
from meshwit.workspace.paths import join_inside, remove_tree


def run_order(order: TrainingOrder) -> str:
    """Run the training in the current directory. Returns why it has failed, if it has."""
    store, folder = BlobStore(user_folder()), Path.cwd()
    details = msgspec.msgpack.decode(bytes(store.view(order.details)), type=TrainingDetails)
    plan, stored = details.plan, StoredTraining(order.job, order.starts)
    sys.argv[0] = plan.script
    if order.umask is not None:
        os.umask(order.umask)
    if (stand_in := find_stand_in(folder)) is not None:
        if missing := details.find_missing(stand_in.unsent):
            return f"it may need {missing}, which was not sent ahead"
        for path in stand_in.unsent:
            remove_tree(file) if (file := join_inside(folder, path)).is_dir() else file.unlink(missing_ok=True)
    script = TrainingScript(Path(plan.script), plan.arguments, plan.include)
    if stand_in is not None:
        script.needs, script.modules = details.python.declared, list(details.python.declared.modules)
        script.search_path, script.archive = details.search_path, details.archive
        python = msgspec.structs.replace(details.python, folders=(SENT_PREFIX + details.packages,))
        stored = stored._replace(python=python)
    script.began_ns = min(script.began_ns, order.began_ns)  # so that all devices get the checkpoint, however large
    with FileCapture(ChangeLog(Path(os.fsdecode(order.log)), folder, store, may_omit=stand_in is None)).running():
        try:
            run_training(plan, script, lambda message: print(message, file=sys.stderr), stored)
        except TrainingError as error:
            return str(error)
    return ""


def _stop_with_stdin(descriptor: int) -> None:
    os.read(descriptor, 1)
    _thread.interrupt_main()


def main() -> str | None:
    """The argument for `sys.exit`."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    order = msgspec.json.decode(sys.stdin.buffer.readline(), type=TrainingOrder)
    try:
        threading.Thread(target=_stop_with_stdin, args=(take_stdin(),), daemon=True).start()
        return one_line(run_order(order), 1000) or None
    except (OSError, ValueError, PeerError) as error:
        return one_line(str(error), 1000)
    except KeyboardInterrupt:
        return "the processes were stopped"


if __name__ == "__main__":
    sys.exit(main())
