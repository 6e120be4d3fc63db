"""Storage of keys and memberships: one folder per user, with one profile for each peer that runs at the same time.

    home/peers/1/   key.pem  certificate.pem  membership.msgpack  address_book  lock
    home/peers/2/   a second peer of the same user on the same device
    home/machines/NAME/peers/1/   a peer of another machine that shares the folder

A damaged file is an error with its remedy: no peer becomes a new device without its owner's knowledge.
"""

import contextlib
import hashlib
import hmac
import os
import re
import shutil
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

import msgspec

from meshwit.peer.trust.certificates import (
    DEPTH_MAX,
    CertificateKind,
    chain_error,
    clean_name,
    expelled_in,
    issue,
    unique_name,
)
from meshwit.peer.trust.errors import ProfileHeldError, TrustError
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock
from meshwit.peer.trust.keys import KEY_FILE, DeviceKey, Entropy
from meshwit.peer.trust.membership import Membership
from meshwit.peer.trust.private_files import make_private_folder, read_private, save_private
from meshwit.peer.trust.profile_marks import COPIED_FILE, REFUSED_FILE
from meshwit.system.file_replacement import remove_file
from meshwit.system.home import (
    ADDRESS_BOOK_FILE,
    JOBS_FILE,
    MEMBERSHIP_FILE,
    PERSONS_FILE,
    PROMISED_FOLDER,
    SHARES_FILE,
    claim_folder,
    default_folder,
    machine_folder,
)

PROFILES_MAX: Final = 64
_MAGIC: Final = b"meshwit membership 1\n"
_DIGEST_BYTES: Final = 32
_PROFILE_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,39}")
_decoder: Final = msgspec.msgpack.Decoder(Membership)


class Profile:
    """The files of one peer, held by one process until `release`.

    Attributes:
        folder: of the files.
        key: the device key, made when the profile was first used.
    """

    def __init__(self, folder: Path, lock: FileLock, key: DeviceKey) -> None:
        self.folder = folder
        self.key = key
        self._lock = lock

    @property
    def name(self) -> str:
        """The name of the profile, such as `1`; the peer has another one in its mesh."""
        return self.folder.name

    @property
    def key_file(self) -> Path:
        """The file of the private key, PEM; TLS reads it too."""
        return self.folder / KEY_FILE

    @property
    def certificate_file(self) -> Path:
        """The file for the self-signed TLS certificate, PEM."""
        return self.folder / "certificate.pem"

    @property
    def address_book_file(self) -> Path:
        """The file of the address book."""
        return self.folder / ADDRESS_BOOK_FILE

    def load_membership(self) -> Membership | None:
        """The membership; None if there is none. Raises TrustError if the file is damaged or has another key."""
        membership = read_membership(self.folder)
        if membership is not None and membership.chain[-1].subject != self.key.public_key:
            raise TrustError(
                f"the membership in {self.folder} belongs to another key than the one beside it",
                f"put the right {KEY_FILE} back, or remove membership.msgpack and join again with: meshwit up",
            )
        return membership

    def save_membership(self, membership: Membership) -> None:
        """Writes the membership atomically. Raises TrustError."""
        self._require_lock()
        if not self._continues(membership):
            remove_file(self.folder / SHARES_FILE)
        payload = msgspec.msgpack.encode(membership)
        save_private(_membership_file(self.folder), _MAGIC + hashlib.sha256(payload).digest() + payload)

    def _continues(self, membership: Membership) -> bool:
        """False for a new membership, however the last one has ended. It must not inherit that one's shared links."""
        with contextlib.suppress(TrustError):
            return (earlier := read_membership(self.folder)) is not None and earlier.chain == membership.chain
        return False

    def forget_membership(self) -> None:
        """Removes all traces of the mesh: the peer then starts like a new one, with the same key."""
        self._require_lock()
        jobs = self.folder.glob(f"{JOBS_FILE}*")
        named = (self.folder / name for name in (PERSONS_FILE, SHARES_FILE))
        for path in (_membership_file(self.folder), self.address_book_file, *named, *jobs):
            remove_file(path)
        shutil.rmtree(self.folder / PROMISED_FOLDER, ignore_errors=True)

    def forget_key(self) -> None:
        """Removes the key too: the peer becomes a new device. An expelled one needs that before it can join again."""
        self.forget_membership()
        for path in (self.key_file, self.certificate_file, self.folder / COPIED_FILE, self.folder / REFUSED_FILE):
            remove_file(path)

    @property
    def is_copied(self) -> bool:
        """True if another device was seen to have the same key."""
        return (self.folder / COPIED_FILE).exists()

    def mark_copied(self) -> None:
        """Records that another device has the same key. A full disk is no reason to fail."""
        with contextlib.suppress(OSError):
            (self.folder / COPIED_FILE).touch()

    def mark_refused(self) -> None:
        """Record that a member considers this device expelled; a device that was offline then has no expulsion
        record."""
        with contextlib.suppress(OSError):
            (self.folder / REFUSED_FILE).touch()

    def leave(self) -> Membership | None:
        """End the membership and return it.

        Also deletes the key if the mesh refuses it permanently, as after an expulsion, or another device has it.
        """
        membership = self.load_membership()
        if membership is None:
            return None
        is_spent = self.is_copied or (self.folder / REFUSED_FILE).exists()
        if expelled_in(membership.chain, membership.expelled) is None and not is_spent:
            self.forget_membership()
        else:
            self.forget_key()
        return membership

    def release(self) -> None:
        """Releases the profile for other processes."""
        self._lock.release()

    def __enter__(self) -> Profile:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def _require_lock(self) -> None:
        if not self._lock.held:
            raise TrustError(f"the profile {self.folder} is not held any more")


class Home:
    """The configuration folder of one user.

    Args:
        folder: replaces `MESHWIT_HOME` and the system's default folder.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self.folder = machine_folder(folder) if folder else default_folder()

    def profile(self, name: str | None = None, entropy: Entropy = os.urandom) -> Profile:
        """The profile of that name, or the first that no running peer holds; created if necessary.

        Raises:
            TrustError: a running peer holds it, the name is invalid, or a file is damaged.
        """
        if name is not None and not _PROFILE_NAME.fullmatch(name):
            raise TrustError(f"{name[:80]!r} is not a valid name for a profile", "use letters, digits, dots and dashes")
        self.folder = claim_folder(self.folder)
        if name is None:
            return self._first_free(entropy)
        profile = self._take(name, entropy)
        if profile is None:
            raise ProfileHeldError(f"the profile {name} is in use by a running peer", "stop it first: meshwit down")
        return profile

    def adopt(self, profile: Profile, now: float, name: str = "", taken: Collection[str] = ()) -> Membership | None:
        """Makes a profile a member of the mesh of another profile in this home, without asking anybody.

        Its certificate is marked as one of the same device, so it becomes invalid when the other profile is expelled.

        Args:
            name: in the mesh; by default that of the other profile with a number.
            taken: names in use, besides those in this home.

        Returns:
            The saved membership; None if no profile in this home is a member of a mesh.

        Raises:
            TrustError: a file is damaged.
        """
        members = [each for each in self._members(now) if each[1].id != profile.key.id]
        if not members:
            return None
        issuer, membership = min(members, key=lambda each: len(each[1].chain))
        names = {each.name for _, each in members if each.mesh == membership.mesh}
        own = unique_name(name or clean_name(membership.name), {*names, *taken})
        certificate = issue(issuer, membership.mesh, profile.key.public_key, own, now, kind=CertificateKind.SAME_DEVICE)
        adopted = msgspec.structs.replace(membership, chain=(*membership.chain, certificate))
        profile.save_membership(adopted)
        return adopted

    def memberships(self) -> list[Membership]:
        """The memberships of all profiles, held or not. Raises TrustError if a file is damaged."""
        return [found for name in self._names() if (found := read_membership(self._peers / name)) is not None]

    def leave(self, entropy: Entropy = os.urandom) -> list[Membership]:
        """Ends the memberships of all profiles that no running peer holds, as `Profile.leave` does; returns them.

        Raises:
            TrustError: a file is damaged.
        """
        left = []
        for name in self._names():
            profile = self._take(name, entropy)
            if profile is None:
                continue
            with profile:
                membership = profile.leave()
                if membership is not None:
                    left.append(membership)
        return left

    def renew(self, entropy: Entropy = os.urandom) -> None:
        """Give new identities to profiles without a mesh, as needed by a peer that left before being expelled.

        Raises:
            TrustError: a file is corrupt.
        """
        for name in self._names():
            profile = self._take(name, entropy)
            if profile is None:
                continue
            with profile:
                if profile.load_membership() is None:
                    profile.forget_key()

    def _members(self, now: float) -> Iterator[tuple[DeviceKey, Membership]]:
        """Profiles that may certify others."""
        for name in self._names():
            folder = self._peers / name
            membership = read_membership(folder)
            key = DeviceKey.load(folder)
            if membership is None or key is None or len(membership.chain) >= DEPTH_MAX:
                continue
            if not chain_error(membership.chain, membership.mesh, key.public_key, now, membership.expelled):
                yield key, membership

    def _first_free(self, entropy: Entropy) -> Profile:
        numbers = [each for each in self._names() if each.isdecimal()]
        fresh = (str(number) for number in range(1, PROFILES_MAX + 1))
        for name in (*numbers, *(each for each in fresh if each not in numbers)):
            profile = self._take(name, entropy)
            if profile is not None:
                return profile
        raise TrustError(f"all {PROFILES_MAX} profiles in {self._peers} are in use", "stop a peer: meshwit down")

    def _take(self, name: str, entropy: Entropy) -> Profile | None:
        folder = self._peers / name
        make_private_folder(folder)
        lock = FileLock.take(folder / LOCK_FILE)
        if lock is None:
            return None
        try:
            key = DeviceKey.load(folder)
            if key is None and _membership_file(folder).exists():
                raise TrustError(
                    f"the key of the member in {folder} is missing",
                    f"put {KEY_FILE} back, or remove membership.msgpack and join again with: meshwit up",
                )
            return Profile(folder, lock, key or DeviceKey.load_or_create(folder, entropy))
        except BaseException:
            lock.release()
            raise

    def _names(self) -> list[str]:
        """Names of the profiles, sorted by number, then by name."""
        if not self._peers.is_dir():
            return []
        found = (each.name for each in self._peers.iterdir() if each.is_dir() and _PROFILE_NAME.fullmatch(each.name))
        return sorted(found, key=lambda name: (0, int(name), "") if name.isdecimal() else (1, 0, name))

    @property
    def _peers(self) -> Path:
        return self.folder / "peers"


def read_membership(folder: Path) -> Membership | None:
    """The membership stored in a profile's folder; None if there is none. Raises TrustError if it is damaged."""
    path = _membership_file(folder)
    content = read_private(path)
    if content is None:
        return None
    head = len(_MAGIC) + _DIGEST_BYTES
    digest, payload = content[len(_MAGIC) : head], content[head:]
    membership: Membership | None = None
    if content.startswith(_MAGIC) and hmac.compare_digest(hashlib.sha256(payload).digest(), digest):
        try:
            membership = _decoder.decode(payload)
        except msgspec.MsgspecError, UnicodeDecodeError:
            membership = None
    if membership is None or not membership.chain or not membership.secrets:
        raise TrustError(
            f"{path} is damaged",
            "restore it from a backup, or remove it and join the mesh again with: meshwit up",
        )
    return membership


def _membership_file(folder: Path) -> Path:
    return folder / MEMBERSHIP_FILE
