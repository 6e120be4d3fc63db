"""Real peers behind emulated routers: `python -m benchmarks.networks [NAME...]`, on Linux as root.

Needs nftables, conntrack, vde-switch and vde-wirefilter. All measurements together take about 15 minutes.
"""

import argparse
import itertools
import os
import re
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from benchmarks.ratio import Verdict, at_most, tell
from tests.mesh.across_routers import Member, meet_at, sites
from tests.mesh.devices import wait_for
from tests.natlab import KINDS


def seconds(action: Callable[..., object], *arguments: object) -> float:
    started = time.monotonic()
    action(*arguments)
    return time.monotonic() - started


def pairs(folder: Path) -> list[Verdict]:
    """From the start of `meshwit up` with the other side's token to a link; then a job from each side."""
    times, after_start = [], []
    for one, other in itertools.combinations_with_replacement(KINDS, 2):
        with sites(folder / f"{one}-{other}", hub="cloud", a=one, b=other) as (lab, (hub, a, b)):
            meet_at(hub, [a], "--public-address", lab.routers["hub"].address, "--when", "never")
            b.up("--invite", a.token())
            start_s = seconds(b.wait_until_up)
            after_start.append(seconds(a.wait_for_route, b))
            times.append(start_s + after_start[-1])
            a.work_with(b)
            b.work_with(a)
            print(f"{one} and {other}: {times[-1]:.1f} s, {a.link(b)['route']}", flush=True)
    print(f"after the peer had joined and started: at most {max(after_start):.1f} s")
    return [at_most(f"linked by a token, slowest of {len(times)} pairs of routers", 5, max(times), "s")]


def punching(folder: Path) -> list[Verdict]:
    """Restart one side 20 times, at a round trip of 40 ms; times count from when its peer is up."""
    verdicts = []
    for kind in ("home", "loud"):
        with sites(folder / kind, hub="public", a=kind, b=kind) as (lab, (hub, a, b)):
            lab.delay("a", 20)
            meet_at(hub, [a, b], "--when", "never")
            times = []
            for _ in range(20):
                b.stop()
                b.up()
                b.wait_until_up()
                times.append(seconds(b.wait_for_route, a, "direct"))
            print(kind, [round(each, 1) for each in sorted(times)], flush=True)
            before = hub.network().relayed_bytes
            a.send_blob(os.urandom(5_000_000), b)
            share = (hub.network().relayed_bytes - before) / a.link(b)["bytes_out"]
            verdicts.append(at_most(f"{kind} routers: direct, 19th of 20 tries", 10, sorted(times)[18], "s"))
            verdicts.append(at_most(f"{kind} routers: bytes relayed afterwards", 1, 100 * share, "%"))
    return verdicts


def relayed(folder: Path) -> list[Verdict]:
    """A blob of 40 MB, from its first 100 kB to its last byte."""
    size = 40_000_000
    with sites(folder, hub="public", a="symmetric", b="office") as (lab, (hub, a, b)):
        for site in "ab":
            lab.delay(site, 10)
            lab.limit(site, 20)
        meet_at(hub, [a, b], "--when", "never")
        b.wait_for_route(a, "relayed")
        run = a.start_reading(a.new_notes(), os.urandom(size), [b])
        first = wait_for(lambda: (count := b.link(a)["bytes_in"]) > 100_000 and count, "the first bytes")
        rate = 8e-6 * (size - first) / seconds(wait_for, lambda: b.link(a)["bytes_in"] > size, "the blob")
        a.finish(run)
    what = "relayed at 40 ms and 20 Mbit/s"
    return [Verdict(what=what, target=">= 16 Mbit/s", measured=f"{rate:.1f} Mbit/s", ratio=rate / 16)]


def relink_s(one: Member, other: Member, disturb: Callable[[], object]) -> float:
    """The time from a disturbance to a new link, which its fresh traffic counter reveals."""
    one.send_blob(os.urandom(1_000_000), other)
    started = time.monotonic()
    disturb()
    wait_for(lambda: one.link(other)["bytes_out"] < 1e6, "the link ends", one)
    one.wait_for_route(other)
    other.wait_for_route(one)
    return time.monotonic() - started


def recovery(folder: Path) -> list[Verdict]:
    """Links after a new address and after the loss of a relay."""
    times = {}
    with sites(folder, x="public", y="public", a="home", b="home", c="office") as (lab, (x, y, a, b, c)):
        meet_at(x, [y, a, b, c])
        a.wait_for_route(b, "direct")
        times["a new address, punched"] = relink_s(a, b, lambda: lab.renumber("b"))
        times["a new address, relayed"] = relink_s(a, c, lambda: lab.renumber("c"))
        times["the relay is killed"] = relink_s(a, c, (x if a.link(c)["relay"] == x.name else y).kill)
        c.kill()  # the other homes use its private address too
        dead_s = seconds(wait_for, lambda: a.link(c)["state"] == "dead", "its death", a)
    verdicts = [at_most(f"linked again: {what}", 10, each, "s") for what, each in times.items()]
    return [*verdicts, at_most("a killed device behind NAT counts as dead", 10, dead_s, "s")]


def full_uplink(folder: Path) -> list[Verdict]:
    """A leader sends 75 MB through 2 Mbit/s with a queue of 2 s, to one direct and one relayed standby."""
    with sites(folder, hub="public", a="home", b="symmetric") as (lab, (hub, a, b)):
        meet_at(hub, [a, b])
        a.wait_for_route(b, "relayed")
        lab.limit("a", 2, queue_ms=2000)
        run = a.start_reading(a.new_notes(), os.urandom(75_000_000), [b], standbys=2)
        busy_s = seconds(run.wait, 900)
        a.finish(run)
        events = [line for each in (hub, a, b) for line in each.read_log().splitlines()]
        alarms = [line for line in events if re.search("does not answer|has stopped|continue|took over", line)]
        alarms += [each.name for each in (hub, a, b) if each.get("jobs")[0]["leader"] != a.name]
        print(*alarms, sep="\n")
    what = f"suspicions, deaths and takeovers in {busy_s:.0f} s of a full uplink"
    return [Verdict(what=what, target="0", measured=str(len(alarms)), ratio=float(not alarms))]


def site_import(folder: Path) -> list[Verdict]:
    """A blob of 20 MB for four devices of one home."""
    with sites(folder, hub="public", a="home:4") as (lab, (hub, *home)):
        lab.delay("a", 20)
        lab.limit("hub", 20)
        meet_at(hub, home)
        for one, other in itertools.combinations(home, 2):
            one.wait_for_route(other, "local")
        before = lab.received_bytes("a")
        hub.send_blob(os.urandom(20_000_000), *home)
        copies = (lab.received_bytes("a") - before) / 20e6
    return [at_most("bytes into a site per byte of a blob, headers included", 1.15, copies, "x")]


def diagnosis(folder: Path) -> list[Verdict]:
    """Two homes with no way to meet."""
    with sites(folder, a="home", b="home") as (_, (a, b)):
        a.up("--new")
        b.up("--invite", a.token())
        up_s = seconds(wait_for, lambda: "NAT" in b.read_log(), "the cause")
        doctor_s = seconds(wait_for, lambda: "NAT" in a.run("doctor").stdout, "the cause")
    return [at_most("`up` names NAT", 10, up_s, "s"), at_most("`doctor` names NAT", 10, doctor_s, "s")]


def main() -> None:
    known = {each.__name__: each for each in (pairs, punching, relayed, recovery, full_uplink, site_import, diagnosis)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(known))
    names = parser.parse_args().names or list(known)
    if unknown := set(names) - set(known):
        parser.error(f"unknown: {', '.join(sorted(unknown))}")
    with tempfile.TemporaryDirectory() as folder:
        verdicts = [verdict for name in names for verdict in known[name](Path(folder, name))]
    tell(verdicts)
    print(f"load average: {os.getloadavg()[0]:.1f}")
    sys.exit(any(each["ratio"] < 1 for each in verdicts))


if __name__ == "__main__":
    main()
