"""The settings for transferring blobs. Core."""

import msgspec

from meshwit.peer.blobs.messages import CHUNK_BYTES


class BlobSettings(msgspec.Struct, frozen=True):
    """Times in seconds, windows in chunks."""

    chunk_bytes: int = CHUNK_BYTES
    """Must be the same on all peers of a mesh; other values are for simulations."""
    window_first: int = 2
    """Chunks requested from a new source at once."""
    window_max: int = 16
    """Chunks requested from one source at once, 4 MiB. Lower: a fast link is idle. Higher: the queues of a slow link
    fill."""
    window_fetch: int = 64
    """Chunks of one blob in transit or being written: 16 MiB of memory."""
    window_all: int = 128
    """The same for all fetches together."""
    latency_low_s: float = 0.4
    """A source that delivers a chunk faster gets a larger window."""
    latency_high_s: float = 1.2
    """A source that takes longer gets a smaller window."""
    silence_s: float = 2.0
    """A source that owes an answer and is silent for this long, or for four times its latency, is set aside."""
    remote_silence_s: float = 15.0
    """The same at another site, where one chunk can take seconds and a repeated request doubles the traffic."""
    pause_s: float = 2.0
    """First pause of a silent source; doubled each time."""
    pause_max_s: float = 30.0
    """The longest pause."""
    ask_again_s: float = 5.0
    """Interval for asking sources again what they have, which also keeps us on their list of fetchers."""
    ask_soon_s: float = 1.0
    """Shortest interval for asking a source again that is named again, or asks us."""
    redirected_s: float = 0.2
    """Pause before a holder that redirected us is asked for other chunks: news of who has what arrives meanwhile."""
    unheard_s: float = 20.0
    """A fetch fails if all its sources are silent for this long, or report that they have nothing."""
    stuck_s: float = 120.0
    """A fetch fails if it makes no progress for this long, whatever its sources report."""
    deferred_s: float = 4.0
    """Time for which a chunk that another fetcher is about to have is not requested from the first holder."""
    starved_s: float = 1.0
    """A fetcher without other sources requests chunks from the first holder after this time, one by one, even if others
    have them too."""
    news_s: float = 0.1
    """Shortest interval between reports of new chunks."""
    sources_max: int = 40
    """Sources of one fetch. Beyond about twenty, more do not help."""
    fetches_max: int = 32
    """Fetches at the same time."""
    slots: int = 8
    """Peers served at once. With more, each gets so little of the uplink that it waits long for its first whole
    chunk."""
    slot_idle_s: float = 1.0
    """A slot becomes free when its peer has requested nothing for this long."""
    slot_tenure_s: float = 3.0
    """After this time a slot goes to another peer, if one was refused."""
    small_bytes: int = 64 * 1024
    """Blobs up to this size are sent without slots, since waiting would take longer than sending."""
    gives_max: int = 8
    """Chunks being read for others at once: 2 MiB of memory."""
    queue_peer_max: int = 32
    """Waiting chunks of one peer."""
    queue_all_max: int = 512
    """Waiting chunks of all peers; only their numbers are stored."""
    follower_s: float = 30.0
    """Peers that asked for a blob within this time are named to others, and receive news about it."""
    followers_max: int = 64
    """Followers of one blob."""
    blobs_max: int = 256
    """Blobs whose manifest and followers are remembered."""
    look_ups_max: int = 64
    """Blobs searched for in the store at once."""
