"""`meshwit usage`: device hours by person, job, day or device."""

import csv
import sys
from datetime import date
from typing import Annotated, cast, get_args

import msgspec

from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.local_peer import AsJson, Home, On, report_errors
from meshwit.cli.output.columns import format_table
from meshwit.cli.peer_selection import peer_for_jobs
from meshwit.client.errors import CommandError
from meshwit.files.csv_formula_guard import escape_formula
from meshwit.model.lending import CreditBalance
from meshwit.model.times import parse_date
from meshwit.peer.control.views import UsageField, UsageQuery

app = CommandLine()

HOURS = ("device_hours", "weighted_hours")


@app.command()
def usage(
    by: Annotated[str, Option(metavar="FIELDS", help="Group by any of person,job,day,device.")] = "person",
    since: Annotated[str, Option(metavar="DATE", help="First day to include: 2027-03-01.")] = "",
    until: Annotated[str, Option(metavar="DATE", help="Last day to include.")] = "",
    as_csv: Annotated[bool, Option("--csv", help="Print CSV.")] = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Show how many device hours were used. Weighted hours count a device with twice the score twice.

    Also shows the balances with other meshes, if this one has lent or borrowed.
    """
    with report_errors(as_json):
        fields = tuple(dict.fromkeys(each.strip() for each in by.split(",")))
        if not set(fields) <= set(get_args(UsageField)):
            raise CommandError(f"--by: cannot group by `{by}`", f"choose from {', '.join(get_args(UsageField))}")
        if as_csv and as_json:
            raise CommandError("--csv and --json cannot be used together")
        asked = UsageQuery(cast("tuple[UsageField, ...]", fields), _day(since, "--since"), _day(until, "--until"))
        with peer_for_jobs(home, on) as client:
            rows = client.usage(asked)
            balances = client.call("credit", list[CreditBalance])
    labels = dict.fromkeys(name for each in fields for name in ((each, "title", "person") if each == "job" else [each]))
    if as_json:
        print(msgspec.json.encode({"usage": rows, "balances": balances}).decode())
    elif as_csv:
        writer = csv.writer(sys.stdout, lineterminator="\n")
        writer.writerow([*labels, *HOURS])
        for row in rows:
            names = [escape_formula(getattr(row, name)) for name in labels]
            writer.writerow([*names, f"{row.device_hours:.6f}", f"{row.weighted_hours:.6f}"])
    elif rows:
        hours = [name.replace("_", " ") for name in HOURS]
        cells = [
            (*(getattr(row, name) for name in labels), f"{row.device_hours:,.3f}", f"{row.weighted_hours:,.3f}")
            for row in rows
        ]
        print("\n".join(format_table((*labels, *hours), cells, right=hours)))
    else:
        print("no usage is recorded for these days", file=sys.stderr)
    if balances and not (as_json or as_csv):
        print(("\n" if rows else "") + "\n".join(_balance_table(balances)))


def _balance_table(balances: list[CreditBalance]) -> list[str]:
    hours = ["lent hours", "borrowed hours", "balance", "metered"]
    cells = [
        (
            balance.name,
            *(
                f"{one:z,.3f}"
                for one in (balance.lent_hours, balance.borrowed_hours, balance.balance_hours, balance.metered_hours)
            ),
        )
        for balance in balances
    ]
    return format_table(("mesh", *hours), cells, right=hours)


def _day(text: str, option: str) -> date | None:
    try:
        return parse_date(text) if text else None
    except ValueError as error:
        raise CommandError(f"{option}: {error}") from None
