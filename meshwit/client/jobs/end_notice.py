"""`on_end` for work that its caller leads, and that therefore is no stored job."""

import asyncio
import contextlib
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from meshwit.model.job_options import JobOptions
from meshwit.peer.control.job_notifications import check_target, send_notification
from meshwit.peer.control.views import JobView


@contextlib.contextmanager
def notify_at_end(options: JobOptions, name: str) -> Iterator[None]:
    """Report how the block has ended. Raises PeerError beforehand if that cannot be done."""
    check_target(options.on_end)
    began, state = time.monotonic(), "failed"
    try:
        yield
        state = "completed"
    except KeyboardInterrupt:
        state = "cancelled"
        raise
    finally:
        if options.on_end:
            view = JobView(name=options.title or name, state=state, elapsed_s=time.monotonic() - began)
            with ThreadPoolExecutor(1) as thread:  # a notebook's thread already has an event loop
                thread.submit(asyncio.run, send_notification(options.on_end, view, os.getcwd()))
