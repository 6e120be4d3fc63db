"""Tells Ctrl-C, which stops calls at once, from all other ways to leave a block, which wait for them."""

import signal
from collections.abc import Callable


def is_interruption(error: BaseException | None) -> bool:
    """Whether an exception is due to Ctrl-C. A `KeyboardInterrupt` that a call has raised is not."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(is_interruption, error.exceptions))
    if error is None or isinstance(error, Exception):  # also a `TaskError`
        return False
    # `asyncio.run` turns Ctrl-C into a cancellation, and only its signal handler knows that.
    runner = getattr(getattr(signal.getsignal(signal.SIGINT), "func", None), "__self__", None)
    return isinstance(error, KeyboardInterrupt) or bool(getattr(runner, "_interrupt_count", 0))


def leave_block(error: BaseException | None, *, finish: Callable[[], object], cancel: Callable[[], object]) -> None:
    """Wait for calls with `finish`. Ctrl-C, before that or meanwhile, cancels them."""
    if is_interruption(error):
        cancel()
    try:
        finish()
    except KeyboardInterrupt:
        cancel()
        finish()  # the program must not go on while calls still change its files
        raise
