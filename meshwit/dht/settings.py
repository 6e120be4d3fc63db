"""Settings of the directory, each with the effect of a value that is too low or too high."""

from typing import Final

import msgspec

DATAGRAM_BYTES_MAX: Final = 1200
"""Size of a message before it is sealed: with seal and headers it passes every path without fragmentation."""
RECORD_BYTES_MAX: Final = 1100
"""Size of an encoded record: with the head of a message it fits into one datagram."""
SKEW_S: Final = 600
"""Seconds by which clocks of members may differ: a record is kept for that time after its expiry."""
TTL_S_MIN: Final = 60
TTL_S_MAX: Final = 24 * 3600


class DirectorySettings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings of one directory; all peers of a mesh should agree on `k` and `owners_max`.

    Attributes:
        k: nodes that store a record, and contacts in a bucket. Too low: sudden deaths lose records; too high: a store
            costs k datagrams and k answers.
        alpha: requests in flight in one lookup. Too low: slow lookups; too high: wasted datagrams.
        tries: number of times that a request is sent before its node counts as dead. Too low: loss looks like death.
        try_s: seconds before the second try while the round trip is unknown; a dead node costs three of them.
        try_s_min: shortest wait in seconds, however short the round trip. Too low: a busy peer looks dead.
        try_s_max: longest wait in seconds, however long the round trip.
        shun_s: seconds for which a dead node is not asked; doubled at each further failure, up to `shun_s_max`.
        shun_s_max: seconds. Too high: a peer that came back silently is asked late.
        read_quorum: holders that must answer before a read ends. One: an old version may win; too high: slow reads.
        owners_max: records under one key at one node. Too low: deeper levels are needed early; too high: one popular
            key fills a node.
        records_max: records at one node.
        record_bytes_max: bytes of all records at one node.
        owner_records_max: records of one owner at one node, so that one member cannot fill it.
        requests_per_s: served per second for each sender; more are dropped unanswered. Too low: honest peers look dead.
        requests_burst: served at once for one sender.
        calls_max: own requests in flight. Further ones fail at once, and no node is shunned for it.
        publish_at_once: own records stored at the same time.
        join_rounds: rounds in which silent contacts are asked again when joining.
        join_pause_s: seconds before the second round, doubled each time.
        maintain_s: seconds between checks for expired records and stale buckets.
        refresh_s: seconds after which a bucket without a lookup gets one.
        handover_parallel: datagrams of handovers in flight.
    """

    k: int = 20
    alpha: int = 3
    tries: int = 3
    try_s: float = 0.4
    try_s_min: float = 0.1
    try_s_max: float = 2.0
    shun_s: float = 60.0
    shun_s_max: float = 900.0
    read_quorum: int = 3
    owners_max: int = 64
    records_max: int = 16_384
    record_bytes_max: int = 16 * 1024 * 1024
    owner_records_max: int = 512
    requests_per_s: float = 100.0
    requests_burst: float = 300.0
    calls_max: int = 1024
    publish_at_once: int = 4
    join_rounds: int = 4
    join_pause_s: float = 0.5
    maintain_s: float = 60.0
    refresh_s: float = 3600.0
    handover_parallel: int = 4
