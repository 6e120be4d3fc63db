"""Choose the folder in which a peer keeps the blocks of other devices' files."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from meshwit.peer.exec.shared_directory import ProcessDirectory, scratch_root
from meshwit.system import SYSTEM
from meshwit.workspace.file_view.blocks.block_cache import default_folder


@contextlib.contextmanager
def open_block_folder() -> Iterator[Path]:
    """Yield the cache's folder, or a temporary one on a local disk if the default cache is on a network disk.

    There, blocks would cross the network three times, and use up a quota that cannot be read.
    """
    folder = default_folder()
    existing = next(filter(os.path.exists, (folder, *folder.parents)), folder)
    with contextlib.ExitStack() as stack:
        if not os.environ.get("MESHWIT_CACHE") and SYSTEM.is_on_network(existing):
            with contextlib.suppress(OSError):
                folder = stack.enter_context(ProcessDirectory(scratch_root()))
        yield folder
