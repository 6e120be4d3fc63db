"""Single-use codes that admit one device, valid for ten minutes with three wrong attempts.

Every guess is counted here, since the joiner must prove knowledge of the code first. Three wrong attempts, by anyone
over any number of connections, lock all codes for a minute. That allows about thirty guesses among 4,194,304 values
in a code's lifetime. Pure; `now` is monotonic seconds.
"""

from collections import deque
from typing import Final

from meshwit.peer.policy.roles import MeshRole
from meshwit.peer.trust.code_words import code_number, make_code, with_number
from meshwit.peer.trust.keys import Entropy

CODE_LIFETIME_S: Final = 600.0
CODES_MAX: Final = 8
WRONG_MAX: Final = 3
CLOSED_S: Final = 60.0
BEGUN_MAX: Final = 20
"""Exchanges started per minute: each costs some hundredths of a second of a core before anything is proved."""
BEGUN_WINDOW_S: Final = 60.0


class CodeBook:
    """The valid codes of one peer."""

    def __init__(self) -> None:
        self._codes: dict[int, tuple[str, float]] = {}
        self._for_own: set[str] = set()
        self._roles: dict[int, MeshRole | None] = {}
        self._wrong = 0
        self._closed_until = float("-inf")
        self._begun: deque[float] = deque(maxlen=BEGUN_MAX)

    def new(self, now: float, entropy: Entropy, *, own: bool = False, role: MeshRole | None = None) -> str:
        """Create a code; `own` marks it for a device with the same owner.

        Raises:
            ValueError: eight codes are already valid.
        """
        self._expire(now)
        if len(self._codes) >= CODES_MAX:
            raise ValueError(f"{CODES_MAX} codes are already open: use one, or wait until they expire")
        code = with_number(make_code(entropy), self._codes)
        self._codes[code_number(code)] = (code, now + CODE_LIFETIME_S)
        self._for_own = {each for each, _ in self._codes.values() if each in self._for_own or (own and each == code)}
        self._roles[code_number(code)] = role
        return code

    def begin(self, now: float, number: int) -> str | None:
        """Starts an exchange; returns the code with that number, None if there is none. Check `closed_s` before."""
        self._expire(now)
        self._begun.append(now)
        found = self._codes.get(number)
        return found[0] if found else None

    def closed_s(self, now: float) -> float:
        """Seconds until codes may be tried again; 0 if they may be now."""
        return max(0.0, self._closed_until - now)

    def busy_s(self, now: float) -> float:
        """Seconds until another exchange may start, since there were too many; 0 if it may now."""
        if len(self._begun) < BEGUN_MAX:
            return 0.0
        return max(0.0, self._begun[0] + BEGUN_WINDOW_S - now)

    def is_valid(self, code: str, now: float) -> bool:
        """True if the code is still valid."""
        self._expire(now)
        return any(each == code for each, _ in self._codes.values())

    def is_for_own(self, code: str) -> bool:
        """True if the code is for a device with the same owner."""
        return code in self._for_own

    def role_for(self, code: str) -> MeshRole | None:
        """The role that a valid code grants, if it names one."""
        return self._roles.get(code_number(code))

    def count_wrong(self, now: float) -> None:
        """Counts a wrong proof. The third closes all codes for a minute."""
        self._wrong += 1
        if self._wrong >= WRONG_MAX:
            self._wrong = 0
            self._closed_until = now + CLOSED_S

    def remove_used(self, code: str) -> None:
        """Removes a code after its use, and resets the count of wrong tries."""
        self._codes = {number: each for number, each in self._codes.items() if each[0] != code}
        self._wrong = 0

    def open_codes(self, now: float) -> dict[str, float]:
        """The valid codes, each with the seconds left."""
        self._expire(now)
        return {code: until - now for code, until in self._codes.values()}

    def _expire(self, now: float) -> None:
        self._codes = {number: each for number, each in self._codes.items() if now < each[1]}
