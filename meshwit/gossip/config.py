"""Settings of gossip, each with its unit and the effect of a value that is too low or too high."""

import math

import msgspec


class GossipConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of one peer's gossip; peers with different settings understand each other.

    Attributes:
        probe_period_s: between two probes in a small mesh. Lower finds deaths sooner, and costs two datagrams each
            time.
        probe_period_large_s: the same in a mesh of `large` members and more, where many others probe too.
        large: members from which on a mesh is large; below that the period grows linearly.
        ping_timeout_s: shortest wait for a ping before others are asked. Too low: needless requests while a device is
            busy.
        ping_timeout_max_s: longest such wait, for distant peers. Too high: every detection among them is late.
        indirect: peers asked to probe in this one's place. Fewer than 3: losses look like deaths; more: four datagrams
            each.
        awareness_max: Lifeguard's limit; a slow peer multiplies its own time-outs by up to this much.
        false_alarms_ignored: in a larger mesh, each further refuted suspicion or own stall extends all time-outs.
        false_alarm_half_life_s: too low: overload returns in waves; too high: a pulled cable is noticed late after it.
        caution_max: limit for that extension, in multiples of the time-outs.
        suspicion_min_s: times max(1, log10(members)): time that a suspect has if enough members confirm. Too low:
            living peers are declared dead; too high: a pulled cable is noticed late.
        suspicion_max_s: the same for a suspect that nobody confirms.
        confirmations: independent accusers that reduce the time to the minimum (Lifeguard's k).
        verifiers: average number of members that check a suspicion by a probe of their own. Too high: a stampede.
        fresh_s: age up to which an answer outweighs a suspicion spread by others.
        belief_s: age up to which an answer makes this peer check a reported death itself before it believes it.
        late_s: time for which a member may be silent while its operating system responds. Too low: overloaded peers
            are declared dead; too high: a hung one is noticed late.
        stall_s: a tick this late is this peer's own fault (sleep, frozen, overloaded): all deadlines move by the delay.
        retransmit: each peer sends an item of news `ceil(retransmit * (1 + log10(members + 1)))` times. Too low leaves
            news to the anti-entropy (of c transmissions a share of e^-c is missed); too high repeats known news.
        gossip_period_s: between two pushes, while there is news.
        push_burst: pushes at that rate, after a quiet time. Too low delays a single death or arrival.
        push_pause_s: between further pushes; doubled during overload. Too low: many arrivals or suspicions overload
            peers, which causes more suspicions.
        fanout: peers that each push goes to.
        gossip_bytes_per_s: limit for pushed news, without the news on probes. Too low delays news in a large mesh.
        strangers_per_s: deaths of peers out of view that are passed on per second. Too low: peers that have them in
            view must find out by probing; too high: one liar can flood the mesh.
        sync_period_s: between two comparisons of digests with another member (anti-entropy).
        sync_join_s: the same for a new member.
        sync_join_rounds: number of those comparisons.
        revive_period_s: between two pings to dead members, which end a partition. Higher: it heals later.
        dead_s: time for which dead members are remembered and pinged. Too low: they return as new members.
        tombstones_max: dead members remembered.
        view_max: members in view; in a larger mesh half are the nearest by id, half a sample.
        datagram_bytes_max: of a message sent as a datagram, before it is sealed.
        push_bytes_max: a larger record is announced by a note, and sent on request.
        owner_topics_max: topics of one peer.
        owner_bytes_max: payload bytes of one peer in all its topics.
        shared_records_max: records of shared topics.
        quiet_topics: topics whose changes travel on probes only, without pushes: they change often, and nobody waits.
        clock_tolerance_s: difference between the clocks of two peers that expiry tolerates.
    """

    probe_period_s: float = 0.5
    probe_period_large_s: float = 1.0
    large: int = 32
    ping_timeout_s: float = 0.15
    ping_timeout_max_s: float = 1.0
    indirect: int = 3
    awareness_max: int = 8
    false_alarms_ignored: float = 2.0
    false_alarm_half_life_s: float = 30.0
    caution_max: float = 12.0
    suspicion_min_s: float = 0.75
    suspicion_max_s: float = 5.0
    confirmations: int = 3
    verifiers: float = 8.0
    fresh_s: float = 1.0
    belief_s: float = 2.0
    late_s: float = 20.0
    stall_s: float = 0.3
    retransmit: float = 3.0
    gossip_period_s: float = 0.2
    push_burst: int = 45
    push_pause_s: float = 1.0
    fanout: int = 3
    gossip_bytes_per_s: float = 8192.0
    strangers_per_s: float = 4.0
    sync_period_s: float = 25.0
    sync_join_s: float = 1.0
    sync_join_rounds: int = 5
    revive_period_s: float = 2.0
    dead_s: float = 6 * 3600.0
    tombstones_max: int = 4096
    view_max: int = 256
    datagram_bytes_max: int = 1140
    push_bytes_max: int = 320
    owner_topics_max: int = 32
    owner_bytes_max: int = 64 * 1024
    shared_records_max: int = 1024
    quiet_topics: frozenset[str] = frozenset({"load"})
    clock_tolerance_s: float = 600.0

    def period_s(self, members: int) -> float:
        """Seconds between two probes in a mesh of that many members."""
        growth = min(1.0, max(0.0, (members - 8) / max(1, self.large - 8)))
        return self.probe_period_s + growth * (self.probe_period_large_s - self.probe_period_s)

    def transmits(self, members: int) -> int:
        """The number of times that one peer sends one item of news in a mesh of that many members."""
        return max(1, math.ceil(self.retransmit * (1 + math.log10(members + 1))))
