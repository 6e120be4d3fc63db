"""`meshwit bench`: measure the speed of this device, or show the last measurement."""

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import Iterator
from typing import Annotated, Any

import click

from meshwit.bench.fingerprint import Hardware, hardware
from meshwit.bench.gpus import known_gpus
from meshwit.bench.score_cache import cached_scores, default_folder, scores
from meshwit.bench.scores import CLASSES, DISTURBED, Scores
from meshwit.cli.bench_by_peer import request_rate, request_scores, running_peer
from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.output.terminal import colorize, count_text, format_duration, is_terminal, sanitize
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.compiling import installed_registry
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.model.sizes import rough_size
from meshwit.peer.control.api import RateView
from meshwit.peer.rates.activity_rates import Rate, RateBook, RateError, has_benchmark
from meshwit.peer.rates.benchmark_runner import measure_alone
from meshwit.requirements.resources import Gpu

app = CommandLine()

_ABOUT = {
    "single": "one core",
    "all": "all usable cores together",
    "memory": "copying: reading and writing",
    "disk": "of the cache folder: synced writes, and reads",
    "gpu": "peak for 32-bit floats, all GPUs",
}


@app.command()
def bench(
    activity: Annotated[
        str, Option(metavar="NAME", help="Measure this activity instead, with its own benchmark.")
    ] = "",
    refresh: Annotated[
        bool, Option("--refresh/--cached", help="Measure now, or show the last result if there is one.")
    ] = True,
    as_json: Annotated[bool, Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Measure the speed of this device: cores, memory, disk, GPU. The reference device has a score of 100."""
    try:
        if activity:
            _bench_activity(activity, refresh=refresh, as_json=as_json)
        else:
            _bench_device(refresh=refresh, as_json=as_json)
    except KeyboardInterrupt:
        raise click.exceptions.Exit(ExitCode.CANCELLED) from None


# --- the device ------------------------------------------------------------------------------------------------


class _Live:
    """Shows the current probe on stderr: one line that changes on a terminal, one line per probe elsewhere."""

    def __init__(self) -> None:
        self.redraws = is_terminal(sys.stderr)
        self.measured = False

    def __call__(self, name: str, value: float | None) -> None:
        self.measured = True
        if value is None and self.redraws:
            self._draw(f"measuring {name}: {_ABOUT[name]} …")
        elif value is not None and not self.redraws:
            print(f"measured {name}", file=sys.stderr, flush=True)

    def show_peer_measuring(self) -> None:
        """Show that the running peer is measuring; it does not report individual probes."""
        if self.redraws:
            self.measured = True
            self._draw("the running peer is measuring …")

    def end(self) -> None:
        """Clear the line."""
        if self.redraws and self.measured:
            self._draw("")

    @staticmethod
    def _draw(text: str) -> None:
        print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)


def _bench_device(*, refresh: bool, as_json: bool) -> None:
    device, live = hardware(), _Live()
    try:
        found = _scores(device.fingerprint, refresh, live)
    finally:
        live.end()
    gpus = known_gpus().found
    if as_json:
        print(json.dumps(_device_json(found, device, gpus, measured=live.measured)))
        return
    print("\n".join(_device_lines(found, device, gpus)))
    if not live.measured:
        ago = format_duration(max(0.0, time.time() - found.measured_at))
        print(f"measured {ago} ago; `meshwit bench` without --cached measures again", file=sys.stderr)


def _scores(fingerprint: str, refresh: bool, live: _Live) -> Scores:
    """Scores from the cache, or measured by the running peer, or measured here."""
    folder = default_folder()
    if refresh or cached_scores(folder, fingerprint) is None:
        peer = running_peer()
        if peer is not None:
            live.show_peer_measuring()
            found = request_scores(peer, folder, fingerprint)
            if found is not None:
                for name in CLASSES:
                    live(name, found.of(name))
                return found
    return scores(folder, refresh, live, fingerprint=fingerprint)


def _device_lines(found: Scores, device: Hardware, gpus: tuple[Gpu, ...]) -> Iterator[str]:
    cores = count_text(found.cores, "core")
    yield f"{sanitize(device.cpu)}, {cores}, {rough_size(device.memory)} memory"
    for gpu in gpus:
        yield sanitize(_format_gpu(gpu))
    yield ""
    rows = [(name, *_format_value(found, name), _ABOUT[name]) for name in CLASSES]
    widths = [max(len(row[column]) for row in (*rows, ("class", "measured", "score", ""))) for column in range(3)]
    head = f"{'class':<{widths[0]}}  {'measured':>{widths[1]}}  {'score':>{widths[2]}}"
    yield colorize(head, "bold", sys.stdout)
    for name, value, score, about in rows:
        yield f"{name:<{widths[0]}}  {value:>{widths[1]}}  {score:>{widths[2]}}  {colorize(about, 'dim', sys.stdout)}"
    yield ""
    score = colorize(f"score {found.score:.0f}", "bold", sys.stdout)
    yield f"{score}: CPU work per second; a device of twice the score takes half the time"
    if found.others > DISTURBED:
        yield (
            f"too low: other programs kept {found.others:.0%} of this device busy; it is measured again when it is idle"
        )


def _format_value(found: Scores, name: str) -> tuple[str, str]:
    value, unit = found.value(name)
    if not value:
        return "-", "-"
    return f"{value:,.{0 if value >= 100 else 1}f} {unit}", f"{found.of(name):.0f}"


def _format_gpu(gpu: Gpu) -> str:
    parts = [gpu.name]
    parts += [rough_size(gpu.memory)] if gpu.memory else []
    parts += [f"{gpu.tflops:.1f} TFLOPS"] if gpu.tflops else []
    parts += [f"{gpu.memory_gb_s:,.0f} GB/s"] if gpu.memory_gb_s else []
    return ", ".join(parts)


def _device_json(found: Scores, device: Hardware, gpus: tuple[Gpu, ...], *, measured: bool) -> dict[str, Any]:
    classes = {}
    for name in CLASSES:
        value, unit = found.value(name)
        classes[name] = {"value": round(value, 3), "unit": unit, "score": round(found.of(name), 2)}
    return {
        "score": round(found.score, 2),
        "classes": classes,
        "cpu": device.cpu,
        "cores": found.cores,
        "memory": device.memory,
        "gpus": [
            {"name": gpu.name, "memory": gpu.memory, "tflops": round(gpu.tflops, 3), "gb_s": round(gpu.memory_gb_s, 1)}
            for gpu in gpus
        ],
        "fingerprint": found.fingerprint,
        "measured_at": found.measured_at,
        "took_s": round(found.took_s, 3),
        "others": round(found.others, 3),
        "cached": not measured,
    }


# --- an activity -----------------------------------------------------------------------------------------------


def _bench_activity(name: str, *, refresh: bool, as_json: bool) -> None:
    registry = installed_registry()
    offered = registry.offer.activities
    if name not in offered:
        raise CommandError(f"there is no activity `{name}`", did_you_mean(name, offered))
    found = offered[name]
    if not has_benchmark(registry, name):
        others = sorted({one.name for one in offered.values() if has_benchmark(registry, one.name)})
        raise CommandError(f"`{found.name}` has no benchmark", f"these have one: {', '.join(others)}" if others else "")
    book = RateBook(default_folder(), hardware().fingerprint, registry)
    rate: Rate | RateView | None = None if refresh else book.rates.get(found.name)
    if rate is None:
        rate = _measure_on_peer(found.name) or _measure(book, found.name)
    if as_json:
        print(
            json.dumps(
                {
                    "activity": rate.activity,
                    "rate": rate.per_s,
                    "unit": rate.unit,
                    "version": rate.version,
                    "measured_at": rate.measured_at,
                }
            )
        )
    else:
        text = f"{rate.per_s:,.{0 if rate.per_s >= 100 else 3}f} {rate.unit}"
        print(f"{rate.activity}  {colorize(text, 'bold', sys.stdout)}  by one worker process")


def _measure_on_peer(name: str) -> RateView | None:
    peer = running_peer()
    if peer is None:
        return None
    with _show_line(f"the running peer is measuring {name} …"):
        return request_rate(peer, name)


def _measure(book: RateBook, name: str) -> Rate:
    try:
        with _show_line(f"measuring {name} …"):
            rate = asyncio.run(measure_alone(installed_registry(), name, book.version_of(name)))
    except RateError as reason:
        raise CommandError(sanitize(str(reason)), code=ExitCode.FAILED) from reason
    book.add(rate)
    return rate


@contextlib.contextmanager
def _show_line(text: str) -> Iterator[None]:
    """Show a line on a terminal while the block runs."""
    live = is_terminal(sys.stderr)
    if live:
        print(text, end="", file=sys.stderr, flush=True)
    try:
        yield
    finally:
        if live:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
