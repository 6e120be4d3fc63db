"""Devices join and link although they have many interfaces, shared addresses and VPNs, and another mesh is nearby."""

import itertools
import random
import re
import shlex

import pytest

from tests.mesh.devices import devices, wait_for, wait_until_all_know
from tests.mesh.untidy_networks import (
    ANNEX,
    FAR,
    LAN,
    VPN,
    are_neighbours,
    connect,
    draw_common,
    draw_host,
    plug,
    routes,
    shared,
    uses_vpn,
    vlans,
    wired,
)

NETWORKS = 30
PLACES = [[LAN], [LAN], [LAN, VPN], [LAN, VPN], [ANNEX], [ANNEX, VPN], [VPN], [FAR], []]
"""The segments of a device that joins."""


def new_code(member):
    return re.search(r"\d+-[a-z]+-[a-z]+", member.run_ok("invite"))[0]


def new_token(member):
    return re.search(r"meshwit1\w+", member.run_ok("invite", "--token", "--role", "admin"))[0]


def wait_to_read(device, pattern):
    return wait_for(lambda: re.search(pattern, device.read_log()), f"{device.name} shows {pattern}", device)[0]


def join_by_code(device, issuer, *options):
    """True if the device joins, and False if it says why not."""
    code = new_code(issuer)
    device.up("--mine", *options, typed=True)
    if wait_to_read(device, "code: |created the mesh") != "code: ":
        return False
    device.type(code)
    return wait_to_read(device, "joined |wrong code|could not be checked") == "joined "


def join_by_token(device, issuer, failure="error: "):
    """True if the device joins, and False if it shows the failure. It explains a silence long before it gives up."""
    device.up("--invite", new_token(issuer))
    return wait_to_read(device, f"joined |{failure}") == "joined "


def wait_for_lan_links(members):
    """Until all neighbours among these devices, which are given with their interfaces, are linked over a LAN."""
    for one, other in itertools.permutations(members, 2):
        if are_neighbours(members[one], members[other]):

            def is_local(one=one, other=other):
                return one.peers().get(other.name, {}).get("route") == "local" and not uses_vpn(one, members[other])

            wait_for(is_local, f"{one.name} links to {other.name} over the LAN", one, other)


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", [pytest.param(each, marks=[pytest.mark.very_long] * (each > 2)) for each in range(NETWORKS)]
)
def test_each_device_with_a_route_joins_and_neighbours_use_the_lan(tmp_path, seed):
    rng = random.Random(seed)
    common = draw_common(rng)
    of_members = [[LAN, *(each for each in (ANNEX, VPN) if rng.random() < 0.75)] for _ in range(2)]
    places = [*of_members, [LAN], rng.choice(PLACES), rng.choice(PLACES)]
    hosts = [draw_host(rng, index, each, common) for index, each in enumerate(places)]
    with wired(hosts, tmp_path, ipv6=rng.random() < 0.5) as (_, made):
        first, second, stranger, by_code, by_token = made
        ports = dict(zip(made, hosts, strict=True))
        for founder in (first, stranger):
            founder.up("--new")
        for founder in (first, stranger):
            founder.wait_until_up()
        assert join_by_token(second, first), second.read_log()
        second.wait_until_up()
        members = {each: ports[each] for each in (first, second)}
        wait_for_lan_links(members)

        issuer = rng.choice([first, second])
        reached = routes(ports[by_code], ports[issuer])
        named = [] if are_neighbours(ports[by_code], ports[issuer]) else reached or routes(ports[issuer], ports[issuer])
        options = ["--peer", rng.choice(named)] if named else []
        assert join_by_code(by_code, issuer, *options) == bool(reached), by_code.read_log()
        if reached:
            members[by_code] = ports[by_code]
            by_code.wait_until_up()

        # Any member admits the bearer of a token. The token names its issuer, and mDNS the neighbours.
        issuer = rng.choice([first, second])
        reached = routes(ports[by_token], ports[issuer]) or any(
            are_neighbours(ports[by_token], each) for each in members.values()
        )
        failure = "error: " if reached else "no member answers"
        assert join_by_token(by_token, issuer, failure) == bool(reached), by_token.read_log()
        if reached:
            members[by_token] = ports[by_token]

        for device in members:
            wait_for(lambda each=device: each.name in first.alive(), f"{device.name} is in the mesh", first, device)
        wait_for_lan_links(members)
        restarted = rng.choice([first, second])
        restarted.stop()
        restarted.up()
        restarted.wait_until_up()
        wait_for_lan_links(members)
        assert set(stranger.peers()) == {stranger.name}


@pytest.mark.long
def test_link_moves_to_the_lan_when_a_device_arrives(tmp_path):
    hosts = [[plug(0, LAN), plug(0, VPN)], [plug(1, FAR), plug(1, VPN)]]
    with wired(hosts, tmp_path) as (lab, (desk, laptop)):
        desk.up("--open")
        desk.wait_until_up()
        laptop.up("--open", "--peer", plug(0, VPN).host)
        wait_until_all_know([desk, laptop])
        assert desk.peers()["d1"]["route"] == "direct"
        connect(lab, 1, [plug(1, LAN, "wlan0")])
        wait_for_lan_links({desk: hosts[0], laptop: [*hosts[1], plug(1, LAN)]})


@pytest.mark.long
@pytest.mark.parametrize("approving", [0, 1])
def test_either_mesh_approves(tmp_path, approving):
    with devices(3, tmp_path) as (_, (*founders, new)):
        for founder in founders:
            founder.up("--new")
        for founder in founders:
            founder.wait_until_up()
        shown = new.run("up", "--background", "--name", new.name).stderr
        for founder in founders:
            words = wait_for(
                lambda each=founder: re.search(r"d2 asks to join: (\w+ \w+)", each.read_log()), "a request"
            )
            wait_for(lambda each=words[1]: each in shown or each in (new.home / "peer.log").read_text(), "the words")
        founders[approving].run_ok("approve", "d2")
        wait_until_all_know([founders[approving], new])
        wait_to_read(founders[1 - approving], "d2 is no longer waiting")


def advised_commands(text):
    """The commands in the last sentence of advice that names `--peer`."""
    advice = [line for line in text.splitlines() if "--peer" in line][-1].rpartition(" or ")[2]
    return [shlex.split(each) for each in re.findall(r"meshwit ((?:leave|down|up)[^`,;]*)", advice)]


@pytest.mark.long
@pytest.mark.parametrize("asked", ["doctor", "up after down", "up beside the peer"])
def test_advice_leads_a_device_with_its_own_mesh_into_another(tmp_path, asked):
    with devices(2, tmp_path) as (lab, (first, second)):
        for device in (first, second):
            lab.block_multicast(device.host.index)
            device.up()
        for device in (first, second):
            device.wait_until_up()
        if asked == "up after down":
            second.run_ok("down")
        if asked == "doctor":
            advice = second.run("doctor").stdout.replace("HOST", first.host.address)
        else:
            failed = second.run("up", "--background", "--peer", first.host.address)
            assert failed.returncode == 1 and "belongs to another" in failed.stderr
            advice = failed.stderr
        *before, (up, *options) = advised_commands(advice)
        for words in before:
            second.run_ok(*words, *["--yes"] * (words == ["leave"]))
        second.stop()
        second.log.unlink()
        assert up == "up" and join_by_code(second, first, *options), second.read_log()
        wait_until_all_know([first, second])


@pytest.mark.long
def test_member_with_an_outdated_host_is_warned_and_starts(tmp_path):
    with devices(3, tmp_path) as (_, (first, second, stranger)):
        first.up()
        first.wait_until_up()
        stranger.up("--new")
        assert join_by_token(second, first)
        wait_until_all_know([first, second])
        stranger.wait_until_up()
        second.stop()
        second.up("--peer", stranger.host.address)
        wait_until_all_know([first, second])
        wait_to_read(second, "meshwit leave")


@pytest.mark.long
def test_firewall_is_named_and_opening_it_helps(tmp_path):
    with devices(3, tmp_path) as (lab, (member, by_code, by_token)):
        member.up()
        member.wait_until_up()
        lab.drop_tcp(0)
        assert not join_by_code(by_code, member) and not join_by_token(by_token, member, "firewall")
        for device in (by_code, by_token):
            wait_to_read(device, "let TCP port 7723 in")
            assert not re.search("wrong code|NAT", device.read_log())
        lab.join()
        by_code.type(new_code(member))
        wait_until_all_know([member, by_code, by_token])


@pytest.mark.long
def test_doctor_sees_through_shared_addresses_and_dotted_names(tmp_path):
    hosts = [[shared("usb0"), shared("proton0"), *vlans(each, 21), plug(each, LAN, "eth0.10")] for each in range(2)]
    with wired(hosts, tmp_path) as (_, (first, second)):
        first.up()
        first.wait_until_up()
        assert join_by_token(second, first)
        wait_until_all_know([first, second])
        found = first.run_ok("doctor")
        assert "multicast: works" in found and re.search(rf"other device: {plug(1, LAN).host}:.* and answers", found)
