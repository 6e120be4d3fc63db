"""Times and limits of replication. Times are seconds of the caller's clock."""

from typing import Final

BEAT_S: Final = 0.25
"""Interval of a leader's heartbeats to its standbys."""
SILENCE_S: Final = 2.5
"""A connected leader's lease after its last heartbeat. Outlasts brief network or load stalls. A needless takeover
costs work, never results."""
PATIENCE_MAX: Final = 8
"""Maximum silence, in multiples of `SILENCE_S`; a job's first leader gets one, the second two."""
GRACE_S: Final = 0.25
"""Lease of a leader after the connection to it ended: a link that is replaced by a better one is back sooner."""
RELINK_S: Final = 2.0
RELINK_ROUND_TRIPS: Final = 8
"""Together they replace `GRACE_S` for a leader at another site, whose link also ends when its relay stops."""
BUSY_S: Final = 10.0
"""Longest extension of the lease while other data comes from the leader: a heartbeat waits behind the data that was
sent before it, which is 8 MiB at most."""
WAKE_S: Final = 30.0
"""Wait after this device was suspended before it takes over from a leader that it has not heard since: its network
needs some seconds to come back, and the old connections have ended by then."""
STAGGER_S: Final = 0.4
"""Extra wait of each standby after the one before it, which has announced its takeover by then."""
STOP_NOTICE_S: Final = 3.0
"""Time after a link's end in which its peer must be found to have stopped, to count as no other side. Lower: a job
waits for a person after a slow refusal. Higher: it may repeat what that peer did in the meantime."""
AWAITED_S: Final = 1.0
"""Time without a winning side after which a leader pauses its job. Lower: it pauses whenever a link is replaced."""
KNOWN_MAX: Final = 8192
"""Limit for the jobs in memory. Most are known only by their leader."""
TIMED_MIN: Final = 32
"""Minimum size at which stale entries are pruned from the table of jobs with heartbeats."""
STANDBYS_MAX: Final = 16
APPEND_BYTES_MAX: Final = 8 * 1024 * 1024
"""Limit for the records in one message; a single record may be larger."""
RESTORED_MAX: Final = 256
"""Maximum number of stored finished jobs to query other peers about at startup, newest first."""
