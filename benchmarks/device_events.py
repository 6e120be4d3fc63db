"""What befalls devices at home while they work: `python -m benchmarks.device_events [EVENT...]`. Needs Linux and root.

Three devices on hosts of their own work on one job, and something happens to one of them: to the one that submitted and
leads the job, or to another. The table shows when work flowed again on that device, counted from the moment at which it
could, and how much longer the job took than the devices that were there needed at least. Below it stand what the device
told its owner on its own screen, and what `meshwit doctor` found there.
"""

import argparse
import json
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.household import Appliance, Household, household, ideal_end, idle_until
from benchmarks.options import end_on_signals, names
from tests.netlab import command, missing

DEVICES = 3
AWAY_S = 8.0
FLOWS_WITHIN_S = 5.0
LONGER_AT_MOST_S = 10.0
CLOCK_STEP_S = 7200


@dataclass
class Played:
    """One event while it is played, and what came of it.

    Attributes:
        back_at: when the device could work again.
        told: by device, what `meshwit doctor` found.
    """

    home: Household
    victim: Appliance
    back_at: float = 0.0
    told: dict[str, Future[list[str]]] = field(default_factory=dict)
    asking: ThreadPoolExecutor = field(default_factory=ThreadPoolExecutor)

    def ask(self, *devices: Appliance) -> None:
        """Starts `meshwit doctor` there, and does not wait for it."""
        for device in devices:
            self.told[device.title] = self.asking.submit(findings, device)


def findings(device: Appliance) -> list[str]:
    """What `meshwit doctor` complains about, and what it says of events, which begin with their time."""
    said = device.run("doctor", "--json")
    with suppress(ValueError):
        found = json.loads(said.stdout)["findings"]
        reported = [each for each in found if each["do"] or each["what"][0].isdigit()]
        return ["; ".join(filter(None, (each["state"], each["what"], each["why"], each["do"]))) for each in reported]
    return [said.stderr]


def new_address(played: Played) -> None:
    """The router gives the device another address."""
    host = played.victim.host
    host.readdress(f"10.77.9.{host.index + 10}")


def wifi(played: Played) -> None:
    """The cable is pulled, and the device goes on by Wi-Fi."""
    lab, index, since = played.home.lab, played.victim.host.index, time.monotonic()
    lab.cut(index)
    command("ip", "-n", played.victim.host.name, "addr", "flush", "dev", "eth0")  # as the system does without a cable
    time.sleep(2)
    lab.add_interface(index, "wlan0", f"10.77.8.{index + 10}")
    played.home.happened(since, played.victim)


def sleep(played: Played) -> None:
    """The device sleeps for a while."""
    since = time.monotonic()
    played.victim.freeze()
    time.sleep(AWAY_S)
    played.victim.thaw()
    played.home.happened(since, played.victim)


def full_disk(played: Played) -> None:
    """The disk of the device gets full."""
    with (played.victim.disk / "holiday.mp4").open("wb", buffering=0) as film, suppress(OSError):
        for size in (1 << 20, 1 << 12):
            with suppress(OSError):
                while film.write(bytes(size)) == size:
                    pass


def clone(played: Played) -> None:
    """A copy of the device's disk starts in another device."""
    home, victim = played.home, played.victim
    copy = Appliance(home.lab.hosts[-1], home.folder, victim.name, victim.installed, f"copy of {victim.name}")
    home.devices.append(copy)
    shutil.copytree(victim.home, copy.home, ignore=shutil.ignore_patterns("lock", "control.json"))
    copy.up()
    copy.wait_until_up()
    time.sleep(AWAY_S)
    played.ask(copy)


def power_cut(played: Played) -> None:
    """All devices lose their power, and start again later."""
    since = time.monotonic()
    for device in played.home.devices:
        device.lose_power()
    for device in played.home.devices:
        device.stop()
    time.sleep(AWAY_S)
    played.home.start_again(since, *played.home.devices)


def vpn(played: Played) -> None:
    """A VPN starts on the device; it takes all connections but those to the local network."""
    start_vpn(played.victim, "0.0.0.0/1", "128.0.0.0/1")


def greedy_vpn(played: Played) -> None:
    """A VPN starts on the device, takes those to the local network too, and ends after a while."""
    since = time.monotonic()
    start_vpn(played.victim, "10.77.0.0/17", "10.77.128.0/17", "fd77::/65")
    played.ask(played.victim)
    time.sleep(AWAY_S)
    command("ip", "-n", played.victim.host.name, "link", "del", "tun0")
    played.home.happened(since, played.victim)


def start_vpn(device: Appliance, *networks: str) -> None:
    """Gives a device an interface that leads nowhere, and lets it have these networks."""
    lines = ["link add tun0 type veth peer name nowhere", "link set nowhere up", "link set tun0 up"]
    lines.append("addr add 10.8.0.2/24 dev tun0")
    lines += [f"route add {each} dev tun0" for each in networks]
    command("ip", "-n", device.host.name, "-batch", "-", text="\n".join(lines))


def small_packets(played: Played) -> None:
    """A switch or a VPN on the way begins to drop large packets."""
    played.home.lab.drop_large(played.victim.host.index, 1300)


def clock_ahead(played: Played) -> None:
    """The clock of the device is set two hours ahead."""
    played.victim.set_clock(CLOCK_STEP_S)


def clock_back(played: Played) -> None:
    """The clock of the device is set two hours back."""
    played.victim.set_clock(-CLOCK_STEP_S)


def restart(played: Played) -> None:
    """The peer is stopped, and started again."""
    since = time.monotonic()
    played.victim.stop()
    played.home.start_again(since, played.victim)


EVENTS: dict[str, Callable[[Played], None]] = {
    story.__name__.replace("_", "-"): story
    for story in (
        *(new_address, wifi, sleep, full_disk, clone, power_cut),
        *(vpn, greedy_vpn, small_packets, clock_ahead, clock_back, restart),
    )
}
VICTIMS = {"leader": 0, "worker": DEVICES - 1}


@dataclass
class Story:
    """What came of an event."""

    event: str
    whom: str
    flows_s: float
    took_s: float
    ideal_s: float
    fault: str
    told: dict[str, list[str]]

    @property
    def row(self) -> list[str]:
        """A row of the table."""
        longer = self.took_s - self.ideal_s
        good = not self.fault and self.flows_s <= FLOWS_WITHIN_S and longer <= LONGER_AT_MOST_S
        times = (self.flows_s, self.took_s, self.ideal_s, longer)
        return [self.event, self.whom, *(f"{each:.1f}" for each in times), "good" if good else "MISSED"]


def play(event: str, whom: str, job_s: float, item_s: float) -> Story:
    """Plays one event in a household of its own."""
    index = VICTIMS[whom]
    faked = index if event.startswith("clock") else None
    with tempfile.TemporaryDirectory() as folder, household(DEVICES, Path(folder), spare=1, faked=faked) as home:
        played = Played(home, home.devices[index])
        count = round(DEVICES * job_s / item_s)
        home.start(count, item_s)
        time.sleep(2)
        said = {each.title: len(each.read_log()) for each in home.devices}
        EVENTS[event](played)
        absences = [each for each in home.absences if each.name == played.victim.name]
        back_at = absences[-1].until if absences else time.monotonic()
        if not played.told or event == "clone":
            time.sleep(1)
            played.ask(played.victim)
        ended_at, fault = home.result()
        runs = home.runs()
        began = min(run.began for run in runs)
        ideal_at = ideal_end(began, count, item_s, [each.name for each in home.devices[:DEVICES]], home.absences)
        reported = {f"doctor on {name}": each.result() for name, each in played.told.items()}
        for device in home.devices:
            lines = device.read_log()[said.get(device.title, 0) :]
            reported[f"screen of {device.title}"] = lines.splitlines()
    return Story(
        event, whom, idle_until(runs, played.victim.name, back_at), ended_at - began, ideal_at - began, fault, reported
    )


def table(stories: list[Story]) -> str:
    """All stories, a line each."""
    rows = [
        ["event", "happens to", "works after s", "took s", "ideal s", "longer s", ""],
        *(one.row for one in stories),
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("events", nargs="*", metavar="EVENT", help=f"by default all: {', '.join(EVENTS)}")
    parser.add_argument("--whom", type=names(list(VICTIMS)), default=list(VICTIMS), help=",".join(VICTIMS))
    parser.add_argument("--job-s", type=float, default=25.0, help="duration of the job if nothing happens")
    parser.add_argument("--item-s", type=float, default=0.25, help="duration of each of its tasks")
    options = parser.parse_args()
    if unknown := set(options.events) - set(EVENTS):
        parser.error(f"there is no {' nor '.join(sorted(unknown))}")
    if reason := missing():
        sys.exit(f"no hosts can be made here: {reason}")
    end_on_signals()
    stories = []
    for event in options.events or EVENTS:
        for whom in options.whom:
            stories.append(play(event, whom, options.job_s, options.item_s))
            print(f"{table(stories[-1:])}\n{stories[-1].fault}", flush=True)
            for place, lines in stories[-1].told.items():
                print(f"  {place}:", *(f"    {line}" for line in lines), sep="\n", flush=True)
            print(flush=True)
    print(table(stories))
    sys.exit(any(one.row[-1] != "good" for one in stories))


if __name__ == "__main__":
    main()
