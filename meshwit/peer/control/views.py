"""JSON records describing the mesh, its peers and its jobs."""

import datetime
import re
from collections.abc import Iterable
from typing import Annotated, Final, Literal

import msgspec

from meshwit.model.sizes import rough_size

InviteKind = Literal["code", "token"]
RoleName = Literal["admin", "member", "guest", "viewer"]
UsageField = Literal["person", "job", "day", "device"]
When = Literal["always", "idle", "plugged-in", "never"]
May = Literal["look", "steer", "all"]
"""A dashboard link's permissions: view; also start and control one's own jobs; or full access."""
Sign = Literal["ok", "warn", "fail"]
REPLY_PREFIX: Final = "meshwit-reply-"
"""The start of a reply code, which `approve` takes in place of a name."""
RUNS: Final = ("running", "paused")
SCHEDULED: Final = "scheduled"
UNFINISHED: Final = (*RUNS, "interrupted", "held", SCHEDULED)
OF_A_PROGRAM: Final = "that job was attached to a program: the results of its tasks went to the program itself"


class PeerView(msgspec.Struct, frozen=True, kw_only=True):
    """One peer, as this device knows it. Facts that the device does not report are None.

    Attributes:
        me: it is this peer itself.
        state: `alive`, `suspect`, `dead` or `left`; `incompatible` if it runs with another protocol.
        score: throughput of its device; 100 is the reference device.
        share: its part of the speed of all living peers, 0 to 1.
        cores: logical cores that it may use.
        memory: bytes.
        gpus: their names.
        slots: number of tasks that it runs at the same time; `free_slots` of them are free.
        busy_cores: number of cores that are busy, with any program.
        battery: charge, 0 to 1.
        seen_s: seconds since it was last heard.
        version: version of its meshwit.
        protocol: its protocol if that is not this peer's; otherwise None.
        system: operating system for people: `Linux 6.1, x86_64`.
        scores: by class: `cpu.single`, `memory`, `gpu`, ...
        controllers: version of each controller.
        rates: measured rates by activity, as strings with units.
        jobs: number of jobs that it leads or works for.
        note: set if it is resting or has another version.
        person: name of the person whose device it is; empty for nobody's.
        own: it belongs to the same person as this peer.
        load_known: False if its system hides the CPU load; `busy_cores` is then 0.
        route: how this peer reaches it: `local`, `direct` or `relayed`; empty without a link.
        relay: name of the member that relays.
        bytes_in, bytes_out: received and sent over the current link.
        resting: why it takes no work from other devices now; empty if it does.
        drained: it was taken out of service; `may_drain` if this device may change that.
        failures: recent items that failed there but succeeded elsewhere, if there are several; `note` has the error.
        builds: a digest of the contents of each package with controllers.
        other_builds: the packages of which it has another build than this device, or another version.
    """

    id: str = ""
    name: str = ""
    me: bool = False
    state: str = "alive"
    score: float = 0.0
    share: float = 0.0
    cores: int = 0
    memory: int = 0
    gpus: list[str] = []
    slots: int = 0
    free_slots: int = 0
    busy_cores: float = 0.0
    battery: float | None = None
    plugged_in: bool | None = None
    temperature_c: float | None = None
    round_trip_s: float | None = None
    seen_s: float | None = None
    address: str = ""
    version: str = ""
    system: str = ""
    capabilities: dict[str, bool | int | float | str] = {}
    scores: dict[str, float] = {}
    controllers: dict[str, str] = {}
    rates: dict[str, str] = {}
    jobs: int = 0
    note: str = ""
    person: str = ""
    own: bool = False
    load_known: bool = True
    route: str = ""
    relay: str = ""
    bytes_in: int = 0
    bytes_out: int = 0
    resting: str = ""
    drained: bool = False
    may_drain: bool = False
    failures: int = 0
    builds: dict[str, str] = {}
    other_builds: list[str] = []
    protocol: int | None = None


class PersonDevice(msgspec.Struct, frozen=True):
    """One of a person's devices."""

    id: str
    name: str
    role: str
    online: bool


class PersonView(msgspec.Struct, frozen=True, kw_only=True):
    """A person, or a device without an owner.

    Attributes:
        role: the highest among the devices: `admin`, `trusted`, `member`, `guest` or `viewer`.
        weight: relative size of the person's share.
        slots_max: limit for the person's tasks in the whole mesh; 0 for none.
        me: the person owns this device.
        links: for a guest without a device, the devices that serve the guest's dashboard links.
    """

    id: str = ""
    name: str = ""
    role: str = ""
    weight: float = 1.0
    slots_max: int = 0
    me: bool = False
    devices: list[PersonDevice] = []
    links: list[str] = []


class PersonChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """New settings for a person; None keeps one. `name` is an id, a name, a device's name, or `guest:NAME`."""

    name: str
    role: RoleName | None = None
    weight: float | None = None
    slots_max: int | None = None


class OfferView(msgspec.Struct, frozen=True, kw_only=True):
    """A device claiming the same owner as this one; `meshwit mine` confirms.

    Attributes:
        id: the device id.
        name: the device name.
        person: its owner's name; empty if unowned.
    """

    id: str = ""
    name: str = ""
    person: str = ""


class PendingView(msgspec.Struct, frozen=True, kw_only=True):
    """A device that waits to join. It chose its name itself; the two words distinguish it from others.

    Attributes:
        id: id of the device key that it proved to have.
        words: the two words that it shows too.
        since_s: seconds since it asked.
        elsewhere: it waits at another member, which alone can let it in as a device of the same person.
    """

    id: str = ""
    name: str = ""
    words: str = ""
    address: str = ""
    since_s: float = 0.0
    elsewhere: bool = False


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """One result of `meshwit doctor`.

    Attributes:
        what: the subject and its state: `multicast: nobody answers on eth0`.
        why: the reason, or the consequence.
        do: advice for the person; empty if nothing is needed.
    """

    state: Sign = "ok"
    what: str = ""
    why: str = ""
    do: str = ""


class NetworkView(msgspec.Struct, frozen=True, kw_only=True):
    """This peer as seen from other networks.

    Attributes:
        public: the addresses that it announces to them.
        proven: the addresses at which a member has dialled it back.
        outside: the hosts that its connections come from.
        checked: a member has tried to dial it back.
        mapping_error: why `--map-port` failed.
        relay_mbit: its limit for relaying, in Mbit/s.
        relayed_bytes: relayed since it started.
        circuits: links that it relays now.
    """

    public: list[str] = []
    proven: list[str] = []
    outside: list[str] = []
    checked: bool = False
    mapping_error: str = ""
    relay_mbit: float = 0.0
    relayed_bytes: int = 0
    circuits: int = 0


class MeshView(msgspec.Struct, frozen=True, kw_only=True):
    """The mesh, and this peer in it.

    Attributes:
        peers_known: number of peers, including dead ones and those only heard of.
        open: the mesh admits every device (`--open`).
        pending: devices waiting for `meshwit approve`.
        other_meshes: names of other meshes nearby.
        up_s: seconds since this peer started.
        port: port for other peers.
        home: the configuration folder.
        when: when it works for others: `always`, `idle`, `plugged-in` or `never`.
        notices: problems on this device for its owner to fix.
        offers: devices claiming the same owner.
        network: how other networks reach this peer.
    """

    name: str = ""
    id: str = ""
    me: PeerView = PeerView()
    peers_alive: int = 0
    peers_known: int = 0
    open: bool = False
    pending: list[PendingView] = []
    other_meshes: list[str] = []
    up_s: float = 0.0
    port: int = 0
    home: str = ""
    when: str = "always"
    notices: list[Finding] = []
    offers: list[OfferView] = []
    network: NetworkView = NetworkView()
    is_partial: bool = False
    """The mesh has more members than this peer tracks, so `peers_known` is an estimate."""


class SharedLink(msgspec.Struct, frozen=True):
    """A shared dashboard link, valid until revoked.

    Attributes:
        fingerprint: the certificate's, as shown in the browser's warning.
        picture: the URL as a QR code data URI; empty unless requested.
    """

    address: str
    fingerprint: str
    may: May
    picture: str = ""


class ShareView(msgspec.Struct, frozen=True):
    """A dashboard share as its owner sees it; `jobs` counts those its user started."""

    name: str
    may: May
    jobs: int


class InviteView(msgspec.Struct, frozen=True, kw_only=True):
    """An invitation: a short code for one device, or a long token for many.

    Attributes:
        text: the code or the token.
        mesh: name of the mesh.
        role: the role that it grants; empty if it names none.
        note: a limit on where the token works, with the remedy.
    """

    kind: InviteKind = "code"
    text: str = ""
    expires_in_s: float = 0.0
    mesh: str = ""
    role: str = ""
    note: str = ""


class RateView(msgspec.Struct, frozen=True, kw_only=True):
    """The speed of one worker process of this device at an activity.

    Attributes:
        unit: `tasks/s` or `work/s`.
        version: version of the controller.
        measured_at: seconds since 1970.
    """

    activity: str = ""
    per_s: float = 0.0
    unit: str = ""
    version: str = ""
    measured_at: float = 0.0


class MeshEvent(msgspec.Struct, frozen=True, kw_only=True):
    """An event in the mesh.

    Attributes:
        kind: `joined`, `suspected`, `recovered`, `died`, `left`, `pending`, `admitted`, `expelled`, ...; of jobs
            `job-started`, `job-continued`, `job-completed`, `job-failed`, `job-cancelled`, `job-held`.
        peer: id of the peer concerned; empty if there is none.
        text: the event for people.
        time: seconds since 1970.
        number: greater than those of all earlier events of this peer.
        job: id of the job concerned; empty if there is none.
    """

    kind: str = ""
    peer: str = ""
    text: str = ""
    time: float = 0.0
    number: int = 0
    job: str = ""


class PictureView(msgspec.Struct, frozen=True):
    """A file that a browser may show, by the hash of its bytes."""

    hash: str
    size: int
    media_type: str


class JobView(msgspec.Struct, frozen=True, kw_only=True):
    """A job, as the peer that reports it knows it.

    Attributes:
        name: name of the job in its script, `file`.
        state: `running`, `paused`, `completed`, `failed` or `cancelled`; `interrupted` if it is unfinished and has no
            leader; `held` if it has stopped with a question; `scheduled` if it starts later.
        started: seconds since 1970; `elapsed_s` counts from then until now, or until the end.
        done: finished items of the present Grid step, of `total`; of a job that has ended, of all its steps.
        leader: name of the peer that leads it, or led it last.
        peers: items done, by name of the peer.
        standbys: names of the peers that can take it over.
        submitter: name of the peer to which it was submitted.
        held_question: the question of a held job: an action or a decision (`to_decide`) that it waits for.
        failed: finished items of the step that have no result.
        remaining_s: estimated seconds until the step ends; the truth is between the next two 9 times in 10.
        picture: the latest result of the step, if that is a file.
        older: number of jobs that ended earlier and are left out of the list, in the last of those that are in it.
        program: it is the calls of a Python caller, which has their results.
        owner: name of the person whose job it is; `owner_id` identifies whose share it uses.
        submitter_id: id of the peer to which it was submitted; a stored view may lack it.
        guest, full_access: name of the shared link that started it, and whether that link has full access.
        may_steer: this device may pause, resume, cancel and change it.
        interactive: it runs beside its owner's first job instead of queueing.
        has_tasks: its script is waiting for tasks.
        slots: its tasks that are running.
        waiting: why none are; empty if it does not wait.
        starts_at: when a waiting or `scheduled` job should start, in seconds since 1970; None if unknown.
        note: for a scheduled job, where it is stored and which runs were missed.
        unverified: borrowed results of the running step that await verification; `done` does not count them.
        kind: `script`, `render`, `each`, `map` or `train`; empty if unknown.
        undelivered: it has results that have not reached its submitter yet. They do not expire.
        is_arriving: it has ended, and this device is writing them to their destination.
        overdue: names a running item that takes much longer than the finished ones; empty if there is none.
        time_summary: for a completed job, its time, the estimate for one device and its largest loss.
        has_timeline: its leader has a timeline, although it is a `program`.
        command, folder: set only if this job was asked for. The device that runs an attached command knows them,
            and so do its owner's devices if the job's folder was sent ahead.
        protection: whether it can end without its submitter, which leads it: `protected: …` or `not protected…`.
        awaited: the devices that it waits for, since it has connected and they may be continuing it, or may have.
        file_notes: about files that its delivery did not replace, and those of a losing term. Set only on the
            submitter's device, if this job was asked for.
        runs: of a repeating job, the ids of its recent starts, the latest last. A missed start has no job.
    """

    id: str = ""
    name: str = ""
    state: str = "running"
    file: str = ""
    started: float = 0.0
    done: int = 0
    total: int = 0
    leader: str = ""
    peers: dict[str, int] = {}
    elapsed_s: float = 0.0
    standbys: list[str] = []
    submitter: str = ""
    held_question: str = ""
    to_decide: bool = False
    older: int = 0
    failed: int = 0
    remaining_s: float | None = None
    remaining_low_s: float | None = None
    remaining_high_s: float | None = None
    picture: PictureView | None = None
    program: bool = False
    title: str = ""
    priority: int = 0
    owner: str = ""
    owner_id: str = ""
    submitter_id: str = ""
    guest: str = ""
    full_access: bool = False
    may_steer: bool = True
    interactive: bool = False
    has_tasks: bool = False
    slots: int = 0
    waiting: str = ""
    starts_at: float | None = None
    note: str = ""
    unverified: int = 0
    kind: str = ""
    undelivered: bool = False
    is_arriving: bool = False
    overdue: str = ""
    time_summary: str = ""
    has_timeline: bool = False
    protection: str = ""
    awaited: list[str] = []
    command: str = ""
    folder: str = ""
    file_notes: list[str] = []
    runs: list[str] = []

    @property
    def label(self) -> str:
        """What messages call it: its title, or else its name."""
        return self.title or self.name


class DeviceLimits(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """New limits for a device; None keeps one.

    Attributes:
        hours: when it works for others, by its own clock: `mon-fri 18:00-08:00; sat,sun`, or `always`.
        cores, memory_bytes: what tasks may use; 0 for all.
        rests_until: it does not work for others before this time, in seconds since 1970.
    """

    hours: Annotated[str, msgspec.Meta(max_length=150)] | None = None
    cores: Annotated[int, msgspec.Meta(ge=0, le=100_000)] | None = None
    memory_bytes: Annotated[int, msgspec.Meta(ge=0, le=2**62)] | None = None
    when: When | None = None
    rests_until: Annotated[float, msgspec.Meta(ge=0, le=2**33)] | None = None


class DeviceLimitsView(msgspec.Struct, frozen=True, kw_only=True):
    """The `DeviceLimits` of one of the owner's devices. `applied` is False until that device has confirmed them."""

    id: str = ""
    name: str = ""
    hours: str = "always"
    cores: int = 0
    memory_bytes: int = 0
    when: str = "always"
    applied: bool = True
    note: str = ""


class JobEdit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A job's new title and priority; None keeps one."""

    title: str | None = None
    priority: int | None = None


class DeviceWork(msgspec.Struct, frozen=True):
    """A device's running tasks, by job id."""

    id: str
    name: str
    tasks: dict[str, int]


class QueueView(msgspec.Struct, frozen=True):
    """The unfinished jobs, by owner and in the order in which they run, and the devices' work."""

    jobs: list[JobView] = []
    devices: list[DeviceWork] = []


class UsageQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The fields to group usage by, and the first and last day to include."""

    by: tuple[UsageField, ...] = ("person",)
    since: datetime.date | None = None
    until: datetime.date | None = None


class UsageRow(msgspec.Struct, frozen=True):
    """The usage of one group; the fields that it is not grouped by are empty.

    Attributes:
        device_hours: one is an hour of all cores of a device.
        weighted_hours: the same, multiplied by each device's score over 100.
    """

    device_hours: float
    weighted_hours: float
    person: str = ""
    person_id: str = ""
    job: str = ""
    title: str = ""
    day: str = ""
    device: str = ""


def check_builds(peers: Iterable[PeerView]) -> list[Finding]:
    """A warning for each package of which live peers have another build than this device."""
    names: dict[str, list[str]] = {}
    for peer in peers:
        for package in peer.other_builds if peer.state == "alive" else ():
            names.setdefault(package, []).append(peer.name)
    return [
        Finding(
            state="warn",
            what=f"controllers: another build of {package} is on {', '.join(devices)}",
            why="a job that uses it leaves out the devices whose build differs from its own",
            do="install the folder or wheel that you want, and wait for busy devices: meshwit install PACKAGE --wait",
        )
        for package, devices in sorted(names.items())
    ]


def begins_name(name: str, start: str) -> bool:
    """True if `start` stands for a name. `laptop` does not stand for `laptop-2`: that is another device, and the first
    one may be gone."""
    rest = name.casefold().removeprefix(start.casefold())
    return name.casefold() != rest and re.fullmatch(r"-\d+", rest) is None


def format_route(peer: PeerView) -> str:
    """`local`, `direct` or `relayed by hub`; empty without a link."""
    return f"relayed by {peer.relay}" if peer.relay else peer.route


def format_traffic(peer: PeerView) -> str:
    """The bytes received and sent; empty without a link."""
    return f"{rough_size(peer.bytes_in)} in, {rough_size(peer.bytes_out)} out" if peer.route else ""
