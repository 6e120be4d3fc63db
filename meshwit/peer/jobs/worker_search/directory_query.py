"""Find the members that may meet a requirement in the directory. Shell.

Entries are only hints: the leader checks a peer's member record once it is linked.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple

from meshwit.dht.directory import Directory
from meshwit.model.signed_records import Record
from meshwit.peer.mesh.directory_advertiser import SCORE_CLASSES_MAX, capability_key, score_class
from meshwit.requirements.expressions import Compare, Every, Has, Requirement, Some, Text

CLASSES_AT_ONCE: Final = 5
"""Lower takes more round trips to pass the empty speed classes; higher reads slow classes needlessly."""


class Listing(NamedTuple):
    """Entries of members; `is_complete` unless others may qualify too."""

    records: list[Record]
    is_complete: bool


async def find_candidates(
    directory: Directory, requires: Requirement, activities: Sequence[str], limit: int
) -> list[Record]:
    """The members under the rarest key that a step needs, or else the fastest; up to `limit` for each key."""
    required, *offering = await asyncio.gather(
        *(_list(directory, part, limit) for part in (requires, *map(Has, activities)))
    )
    # The leader has each activity itself, so one without any entry is not published yet.
    records, is_complete = _choose_rarest([required, *(listing for listing in offering if listing.records)])
    classes = [score_class(2**power) for power in range(SCORE_CLASSES_MAX, -1, -1)]
    while classes and not is_complete and len(records) < limit:
        batch, classes = classes[:CLASSES_AT_ONCE], classes[CLASSES_AT_ONCE:]
        for found in await asyncio.gather(*(directory.find_capable(name, limit) for name in batch)):
            records += found
    return records


def _choose_rarest(listings: Sequence[Listing]) -> Listing:
    complete = (listing for listing in listings if listing.is_complete)
    return min(complete, key=lambda listing: len(listing.records), default=_unite(listings))


def _unite(listings: Sequence[Listing]) -> Listing:
    records = [record for listing in listings for record in listing.records]
    return Listing(records, is_complete=bool(listings) and all(listing.is_complete for listing in listings))


async def _list(directory: Directory, requirement: Requirement, limit: int) -> Listing:
    key = ""
    match requirement:
        case Every(parts=parts) | Some(parts=parts):
            listings = await asyncio.gather(*(_list(directory, part, limit) for part in parts))
            return _choose_rarest(listings) if isinstance(requirement, Every) else _unite(listings)
        case Has(name="home"):
            return Listing([], is_complete=True)
        case Compare(name=name, symbol="==", value=Text(text=text)):
            key = capability_key(name, text)
        case Has(name=name) | Compare(name=name):
            if not any(requirement.met_by({name: unpublished}) for unpublished in (False, 0, "", "0", "false", "no")):
                key = capability_key(name)
    return Listing(await directory.find_capable(key, limit) if key else [], is_complete=bool(key))
