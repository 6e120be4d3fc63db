"""Explains why a device could not join, and what helps. Core."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.trust.join_effects import JoinRefused, RefusalKind

SHOWN_MAX: Final = 4
"""Members that one message names."""


class CodeFailure(NamedTuple):
    """Why a code did not admit this device. `is_wrong`: every running member that was found has rejected it."""

    text: str
    is_wrong: bool


def explain_unanswered(address: Address, error: LinkError) -> str:
    """Why the member at an address cannot be asked, and what to do."""
    where = format_address(address)
    cause = error.message if where in error.message else f"{where}: {error.message}"
    if error.kind == "refused":
        return f"{cause}; run `meshwit up` there, or let TCP port {address[1]} in through its firewall"
    if error.kind == "timeout":
        return f"{cause}; if its peer is running, let TCP port {address[1]} in through its firewall"
    return f"{cause}; if it has another address, run `meshwit up --peer HOST` with that one"


def explain_code_failure(
    refusals: Sequence[tuple[Address, JoinRefused]], unanswered: Sequence[tuple[Address, LinkError]]
) -> CodeFailure:
    """Explains a code that no member accepted. Only the member that showed it can say that it is wrong."""
    rejections = (RefusalKind.WRONG_CODE, RefusalKind.UNKNOWN_CODE)
    # A peer that has stopped has lost its codes, so it matters only if there is no other.
    warnings = [explain_unanswered(*each) for each in unanswered if each[1].kind != "refused" or not refusals]
    warnings += [
        f"{format_address(address)}: {_text(each)}" for address, each in refusals if each.why not in rejections
    ]
    wrong = [_text(each) for _, each in refusals if each.why is RefusalKind.WRONG_CODE]
    if warnings:
        known = wrong[0] if wrong else "the code could not be checked at every member"
        return CodeFailure("\n".join([known, *warnings[:SHOWN_MAX]]), is_wrong=bool(wrong))
    if wrong:
        return CodeFailure(wrong[0], is_wrong=True)
    elsewhere = "if another device shows it, run `meshwit up --peer HOST` with its address"
    if not refusals:
        return CodeFailure(f"no member is on this network any more; {elsewhere}", is_wrong=False)
    asked = ", ".join(format_address(address) for address, _ in refusals[:SHOWN_MAX])
    more = f" and {len(refusals) - SHOWN_MAX} more" if len(refusals) > SHOWN_MAX else ""
    return CodeFailure(f"{_text(refusals[0][1])}\nit was tried at {asked}{more}; {elsewhere}", is_wrong=True)


def _text(refusal: JoinRefused) -> str:
    return f"{refusal.reason}; {refusal.hint}" if refusal.hint else refusal.reason
