"""The error of a task whose process died. It has its own module because its base class is slow to import."""

from concurrent.futures.process import BrokenProcessPool

from meshwit.client.task_errors import TaskError


class ProcessDiedError(TaskError, BrokenProcessPool):
    """The worker process of a task died. Unlike a `ProcessPoolExecutor`, the executor stays usable."""
