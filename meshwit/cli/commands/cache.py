"""`meshwit cache`: show and prune what meshwit stores on this device."""

import contextlib
from collections.abc import Iterator
from typing import Annotated

import click
import msgspec

from meshwit.blob import size_text
from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, report_errors
from meshwit.cli.option_values import read_size
from meshwit.cli.output.columns import format_fields, format_table
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.files.cache_budget import BYTES_MIN, fit_to_disk, read_budget, write_budget
from meshwit.peer.cache.stores import list_stores, measure_records, prune_cache
from meshwit.system import SYSTEM

app = CommandLine()


@app.group(invoke_without_command=True)
def cache(context: click.Context, as_json: AsJson = False, home: Home = None) -> None:
    """Show or prune what meshwit stores on this device.

    All stores share one disk budget, and are pruned automatically. Protected data always stays: what is in use or was
    used in the last hour, the results of stored jobs, and files that are kept for a promised time, such as for undo.
    """
    if context.invoked_subcommand is None:
        show(as_json=as_json, home=home)
    else:
        context.default_map = {context.invoked_subcommand: {"as_json": as_json, "home": home}}


@app.command()
def show(as_json: AsJson = False, home: Home = None) -> None:
    """Show the size of each store. This is the default."""
    with _report_errors(as_json=as_json):
        stores = prune_cache(list_stores(BlobStore(user_folder()), home), everything=True, dry_run=True)
        records = measure_records(home)
    folder, budget, used = SYSTEM.cache_folder(), read_budget(), sum(store.bytes for store in stores)
    effective = fit_to_disk(budget, used, folder)
    if as_json:
        _print_json(
            folder=str(folder),
            budget_bytes=budget,
            effective_budget_bytes=effective,
            bytes=used,
            records_bytes=records,
            stores=stores,
        )
        return
    rows = [(store.name, size_text(store.bytes), size_text(store.protected_bytes), store.content) for store in stores]
    table = format_table(("store", "size", "protected", "content"), rows, right=("size", "protected"))
    reduction = (
        f", reduced to {size_text(effective)} by the free disk space or your quota" if effective < budget else ""
    )
    removable = sum(store.removable_bytes for store in stores)
    fields = [
        ("total", f"{size_text(used)} of {size_text(budget)}{reduction}"),
        ("removable", f"{size_text(removable)}: meshwit cache prune --all" if removable else ""),
        ("records", f"{size_text(records)} of job records and logs, outside the budget"),
        ("folder", str(folder)),
    ]
    console.show("\n".join([*table, "", *format_fields(fields)]))


@app.command()
def prune(
    everything: Annotated[bool, Option("--all", help="Remove everything that is not protected.")] = False,
    dry_run: Annotated[bool, Option("--dry-run", help="Show how much would be freed; remove nothing.")] = False,
    as_json: AsJson = False,
    home: Home = None,
) -> None:
    """Remove what has expired or exceeds the budget."""
    with _report_errors(as_json=as_json):
        stores = prune_cache(list_stores(BlobStore(user_folder()), home), everything=everything, dry_run=dry_run)
    freed = sum(store.removable_bytes for store in stores)
    if as_json:
        _print_json(freed_bytes=freed, dry_run=dry_run, stores=stores)
        return
    left, protected = sum(store.bytes for store in stores) - freed, sum(store.protected_bytes for store in stores)
    verb = "would free" if dry_run else "freed"
    console.show(f"{verb} {size_text(freed)}, leaving {size_text(left)}, of which {size_text(protected)} is protected")
    if left > protected and not everything:
        console.say("to remove all that is not protected: meshwit cache prune --all")


@app.command()
def limit(size: Annotated[str, Argument("SIZE", "The new budget: 20GB.")], as_json: AsJson = False) -> None:
    """Set the disk budget. Running peers adopt it."""
    with _report_errors(as_json=as_json):
        if (budget := read_size(size, "SIZE", allows_zero=True)) < BYTES_MIN:
            raise CommandError(f"the budget must be at least {size_text(BYTES_MIN)}, not {size_text(budget)}")
        write_budget(budget)
    if as_json:
        _print_json(budget_bytes=budget)
    else:
        console.say(f"the budget is {size_text(budget)}; to apply it now: meshwit cache prune")


def _print_json(**fields: object) -> None:
    console.show(msgspec.json.encode(fields).decode())


@contextlib.contextmanager
def _report_errors(*, as_json: bool) -> Iterator[None]:
    with report_errors(as_json):
        try:
            yield
        except OSError as error:
            message = f"cannot use {error.filename or SYSTEM.cache_folder()}: {error.strerror}"
            raise CommandError(message, "MESHWIT_CACHE sets the cache folder", ExitCode.FAILED) from None
