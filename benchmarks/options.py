"""Command lines of benchmarks: lists of names, and a clean end on signals."""

import argparse
import signal
from collections.abc import Sequence
from types import FrameType
from typing import Any


def names(allowed: Sequence[str]) -> Any:
    """Parser for an option with names separated by commas."""

    def parse(text: str) -> list[str]:
        chosen = text.split(",")
        if unknown := set(chosen) - set(allowed):
            raise argparse.ArgumentTypeError(
                f"there is no {', '.join(sorted(unknown))}; there are {', '.join(allowed)}"
            )
        return chosen

    return parse


def end_on_signals() -> None:
    """Treat signals to end like Ctrl-C, so that all started processes are ended first; further signals are ignored.

    Signals that are ignored already stay so, as with nohup.
    """
    numbers = {signal.SIGINT, signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)}
    heard = [number for number in numbers if signal.getsignal(number) is not signal.SIG_IGN]

    def end(_number: int, _frame: FrameType | None) -> None:
        for number in heard:
            # Not SIG_IGN, since the commands that end the processes would inherit it.
            signal.signal(number, lambda _number, _frame: None)
        raise KeyboardInterrupt

    for number in heard:
        signal.signal(number, end)
