"""Limits and timeouts of the transport."""

from typing import Final

import msgspec


class LinkSettings(msgspec.Struct, frozen=True):
    """Limits and times of `Links`. The defaults suit a LAN and also work on slow links.

    Attributes:
        handshake_s: seconds until an unproven connection is dropped. Too low: slow devices cannot connect; too high:
            silent connections (slow-loris) hold their places longer.
        connect_s: seconds for a whole dial: TCP and handshake, at all addresses.
        attempt_delay_s: seconds without an answer before the next address is tried in parallel.
        relay_after_s: seconds without an answer before other members are asked to help. Too low: needless relaying;
            too high: members behind NAT link late.
        refused_grace_s: seconds left for other addresses once the one of the last link refuses.
        unproven_max: incoming unproven connections in total. Too low: peers that connect at the same time must retry;
            too high: a flood costs memory (some 100 KB each).
        unproven_per_host_max: the same for one host.
        accepts_per_host_s: connections accepted per second from one host; the burst is four times as many.
        join_streams_max: connections of devices that want to join, in total.
        join_s: seconds that such a connection may last, while people compare words, too.
        output_bytes_max: queue for a peer that reads slowly; `send` returns False above it.
        stalled_s: seconds without progress after which a link with queued data is given up.
        input_bytes_per_s: limit for one link; reading pauses above it.
        input_messages_per_s: the same in messages.
        redial_first_s: pause before the second dial of a peer in `keep`; the first comes at once. It doubles each time.
        redial_longest_s: longest pause between dials.
        close_s: seconds in which a closed link may still send queued data.
        entrance: the fixed ticket to present before TLS, if any; see `Links.set_entrance`.
    """

    handshake_s: float = 5.0
    connect_s: float = 8.0
    attempt_delay_s: float = 0.1
    relay_after_s: float = 0.4
    refused_grace_s: float = 0.25
    unproven_max: int = 64
    unproven_per_host_max: int = 8
    accepts_per_host_s: float = 50.0
    join_streams_max: int = 16
    join_s: float = 900.0
    output_bytes_max: int = 8 * 1024 * 1024
    stalled_s: float = 30.0
    input_bytes_per_s: float = 2e9
    input_messages_per_s: float = 200_000.0
    redial_first_s: float = 0.2
    redial_longest_s: float = 30.0
    close_s: float = 2.0
    entrance: bytes = b""


DEFAULTS: Final = LinkSettings()
