"""`meshwit doctor`: find out why devices do not see each other, and how to solve it."""

import asyncio
import importlib
import sys
import time
from pathlib import Path
from typing import Annotated, Final

import click
import msgspec

from meshwit.blob import size_text
from meshwit.cli import bug_report
from meshwit.cli.command_line import CommandLine, Option
from meshwit.cli.commands.explain import explain_placement
from meshwit.cli.local_peer import AsJson, Home, On, Yes, report_errors, require_confirmation
from meshwit.cli.output.terminal import colorize, count_text, sanitize
from meshwit.client.connection.control_client import find_all
from meshwit.client.device.local_peer import connect_to_peer
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.errors import ExitCode
from meshwit.peer.control.api import Finding
from meshwit.peer.control.runtime_file import home_folder

app = CommandLine()

_COLORS: Final = {"ok": "green", "warn": "yellow", "fail": "red"}


@app.command()
def doctor(
    report: Annotated[
        bool, Option(help="Write a zip file for a bug report into this folder. Nothing is sent.")
    ] = False,
    job: Annotated[str, Option(metavar="JOB", help="Write the report, with this job's explanation and attempts.")] = "",
    bundle: Annotated[
        Path | None, Option(metavar="FILE", help="Write the report to this file, after a preview.")
    ] = None,
    yes: Yes = False,
    as_json: AsJson = False,
    on: On = "",
    home: Home = None,
) -> None:
    """Find out why devices do not see each other: multicast, firewall, interfaces, clocks, versions, disks."""
    client = None
    with report_errors(as_json):
        running, unusable = find_all(home)
        if running:
            found = connect_to_peer(home, on)
            print(
                f"asking {sanitize_name(found.mesh.me.name)}, the peer of this device; this takes a few seconds",
                file=sys.stderr,
            )
            client = found.client
            findings = client.doctor()
        else:
            for one in unusable:
                one.client.check_protocol()  # the checks below would take that peer for another device's
            print("no peer answers here; checking without one takes a few seconds", file=sys.stderr)
            diagnose = importlib.import_module("meshwit.peer.mesh.doctor.network_checks").diagnose
            findings = asyncio.run(diagnose(home_folder(home), None))
            findings += [Finding(state="fail", what=one.error.message, do=one.error.hint) for one in unusable]
    if as_json:
        print(msgspec.json.encode({"findings": findings}).decode())
    else:
        show_findings(findings)
    if report or job or bundle:
        with report_errors(as_json):
            parts = list(bug_report.collect_sections(home, client, findings))
            if job:
                job_id, placement = explain_placement(job, None, home, on)
                parts.append(("job.txt", bug_report.describe_job(job_id, placement)))
            pack(bundle or Path(time.strftime("meshwit-report-%Y%m%d-%H%M%S.zip")), parts, yes or not bundle)
    if any(finding.state == "fail" for finding in findings):
        raise click.exceptions.Exit(ExitCode.FAILED)


def pack(bundle: Path, parts: list[tuple[str, str]], yes: bool) -> None:
    """Show the bundle's contents and write it if the user confirms. Raises CommandError."""
    for name, text in parts:
        print(f"{size_text(len(text.encode(errors='replace'))):>9}  {name}", file=sys.stderr)
    print("it has logs, the addresses of devices, and the names of people, scripts and files", file=sys.stderr)
    require_confirmation(f"pack this into {bundle}?", yes)
    bug_report.write_bundle(bundle, parts)
    print(f"{bundle}: review it before you send it", file=sys.stderr)


def show_findings(findings: list[Finding]) -> None:
    """Print the findings on stdout, each with its state in words first, and a summary on stderr."""
    for finding in findings:
        sign = colorize(finding.state.ljust(4), _COLORS[finding.state], sys.stdout)
        print(f"{sign}  {sanitize(finding.what)}")
        for text in (finding.why, f"to do: {finding.do}" if finding.do else ""):
            for line in sanitize(text).splitlines():
                print(f"      {line}")
    sys.stdout.flush()
    failed = sum(finding.state == "fail" for finding in findings)
    warned = sum(finding.state == "warn" for finding in findings)
    if failed or warned:
        print(f"{count_text(failed, 'error')}, {count_text(warned, 'warning')}", file=sys.stderr)
    else:
        print("no problems found", file=sys.stderr)
