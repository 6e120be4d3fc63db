"""Divide one device's slots among people, and each person's among their steps. Core.

People get weighted max-min fair shares (Bertsekas and Gallager 1992, section 6.5.2). Each gets the whole slots of that
share. The remaining slots go to those with the largest **lag**: the slot-seconds that they were due here and did not
get. So shares are right over time even with fewer slots than people, and no devices need to agree.
"""

import math
from collections import Counter, deque
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Final

import msgspec

from meshwit.model.ids import rendezvous_key

FORGET_AFTER_S: Final = 60.0
"""A person who has claimed nothing for this long is a newcomer again. If shorter, pausing would erase a debt."""


class SlotClaim(msgspec.Struct, frozen=True):
    """A step's claim to slots.

    Attributes:
        job: the step's job.
        priority: among the steps of its person.
        slots_max: most tasks that the step can run at a time.
        cores: slots that each of its tasks takes.
        memory_bytes: memory that each needs.
    """

    job: Hashable
    priority: int
    slots_max: int
    cores: int = 1
    memory_bytes: int = 0
    person: str = ""


def fair_shares(slots: float, demands: Mapping[str, float], weights: Mapping[str, float]) -> dict[str, float]:
    """Fractional shares by weight; what one person cannot use goes to the others."""
    shares = {}
    weight_left = sum(weights[person] for person in demands)
    for person in sorted(demands, key=lambda each: demands[each] / weights[each]):
        shares[person] = round(min(demands[person], slots * weights[person] / weight_left), 6)
        slots -= shares[person]
        weight_left -= weights[person]
    return shares


def share_slots[K: Hashable](
    slots: int,
    claims: Mapping[K, SlotClaim],
    turn: int,
    memory_bytes: float = math.inf,
    shares: Mapping[str, float] | None = None,
    tasks_max: Mapping[str, int] | None = None,
) -> dict[K, int]:
    """Return the number of tasks for each claim. They always fit the slots and the memory.

    Within a person, steps of higher priority go first and leave what they cannot use. Among equals each job has an
    equal share, and each step an equal part of that.

    Args:
        turn: rotates equal steps, so that none starves if slots are too few.
        shares: each person's share, the largest lag first; None if the claims name no person.
        tasks_max: limits of some people.
    """
    shares = {"": slots} if shares is None else shares
    granted = dict.fromkeys(claims, 0)
    tasks_left = dict(tasks_max or {})
    taken: Counter[str] = Counter()
    of_job: Counter[Hashable] = Counter()
    queues: dict[str, dict[int, list[K]]] = {person: {} for person in shares}
    for key, claim in sorted(claims.items(), key=lambda each: -each[1].priority):
        if claim.slots_max > 0:
            queues[claim.person].setdefault(claim.priority, []).append(key)

    def next_of(person: str) -> K | None:
        for tier in queues[person].values() if slots > 0 and tasks_left.get(person, 1) > 0 else ():
            start = turn % len(tier)
            fitting = [
                key
                for key in tier[start:] + tier[:start]
                if granted[key] < (each := claims[key]).slots_max
                and each.cores <= slots
                and each.memory_bytes <= memory_bytes
            ]
            if fitting:
                return min(fitting, key=lambda key: (of_job[_tier_job(claims[key])], granted[key] * claims[key].cores))
        return None

    def grant(key: K | None) -> bool:
        nonlocal slots, memory_bytes
        if key is None:
            return False
        claim = claims[key]
        granted[key] += 1
        slots, memory_bytes = slots - claim.cores, memory_bytes - claim.memory_bytes
        taken[claim.person] += claim.cores
        of_job[_tier_job(claim)] += claim.cores
        if claim.person in tasks_left:
            tasks_left[claim.person] -= 1
        return True

    # The first task may exceed its share. Otherwise small tasks would starve one that needs the whole device.
    any(grant(next_of(person)) for person in shares)
    for person, share in shares.items():
        while (found := next_of(person)) is not None and taken[person] + claims[found].cores <= share:
            grant(found)
    for person, share in shares.items():
        if taken[person] < share:
            grant(next_of(person))
    while sum(grant(next_of(person)) for person in shares):
        pass
    return granted


def _tier_job(claim: SlotClaim) -> Hashable:
    return claim.priority, claim.job


@dataclass(slots=True)
class _Account:
    claimed_at: float
    lag: float = 0.0
    lag_at_turn: float = 0.0
    is_served: bool = False


class ShareHistory:
    """Each person's lag at one device. `me` breaks ties, so that devices do not all favour the same person."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._accounts: dict[str, _Account] = {}
        self._shares: Mapping[str, float] = {}
        self._at = 0.0
        self.turn = 0

    def served(self, person: str) -> None:
        """Note that a task of a person has started."""
        if person in self._accounts:
            self._accounts[person].is_served = True

    def next_turn(self, now: float) -> None:
        """Let the lags so far decide the order."""
        self.turn += 1
        self._accounts = {who: each for who, each in self._accounts.items() if now - each.claimed_at < FORGET_AFTER_S}
        for account in self._accounts.values():
            account.lag_at_turn = account.lag

    def account(self, used: Mapping[str, int], now: float) -> None:
        """Update the lags, given the slots that each person has used since the last call."""
        due = {person: share for person, share in self._shares.items() if person in self._accounts}
        busy = sum(used.get(person, 0) for person in due) / sum(due.values()) if any(due.values()) else 0.0
        for person, share in due.items():
            self._accounts[person].lag += (share * busy - used.get(person, 0)) * (now - self._at)
        self._at = now

    def ordered(self, shares: Mapping[str, float], now: float) -> dict[str, float]:
        """Set the shares from now on, and return them in order: newcomers first, then by lag."""
        self._shares = shares
        for person in shares:
            if person not in self._accounts:
                self._accounts[person] = _Account(now)
            self._accounts[person].claimed_at = now

        def place(person: str) -> tuple[bool, float]:
            account = self._accounts[person]
            return account.is_served, -account.lag_at_turn

        people = deque(sorted(shares, key=lambda person: rendezvous_key(person, self._me)))
        people.rotate(self.turn)
        return {person: shares[person] for person in sorted(people, key=place)}


class SlotLimits:
    """Splits people's mesh-wide slot limits among the devices that have work for them.

    Devices report how many tasks they would run without the limit, and how many they do run. Each then deals out the
    limit in the same order. A device acts on its own demand only one report later, when the others have seen it.

    Attributes:
        demands: this device's (wanted, running) tasks of each person with a limit.
        reported: the same from the other devices.
    """

    def __init__(self, me: str) -> None:
        self.demands: dict[str, tuple[int, int]] = {}
        self.reported: dict[str, Mapping[str, tuple[int, int]]] = {}
        self._me = me
        self._sent = self._seen = self.demands

    def report(self) -> dict[str, tuple[int, int]]:
        """Return the demands to send to the other devices."""
        self._seen, self._sent = self._sent, self.demands
        return self._sent

    def allowance(self, person: str, limit: int) -> int:
        """How many tasks of a person may run here."""
        others = {device: each[person] for device, each in self.reported.items() if person in each}
        wanted = {device: each[0] for device, each in others.items()} | {self._me: self._seen.get(person, (0, 0))[0]}
        order = sorted(wanted, key=lambda device: (wanted[device], rendezvous_key(person, device)))
        left = limit
        for place, device in enumerate(order):
            dealt = max(0, min(wanted[device], left // (len(order) - place)))
            if device == self._me:
                break
            left -= dealt
        return max(0, min(dealt, limit - sum(max(0, running) for _, running in others.values())))
