"""Reads a worker's report without building its values, for the steps whose script can take them so. Core."""

from collections.abc import Sequence
from typing import Any, Final

from meshwit.codec import Buffer, Codec, EncodedItem
from meshwit.lang.columns.column_rows import lazy_rows
from meshwit.lang.value_sizes import CHARACTERS_PER_ITEM, ValueSize, size_of
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.protocol.tasks import TaskResults

ITEM_BYTES_MIN: Final = 128
"""Smaller results are decoded in less time than it takes to keep them apart."""


def read_lazily(
    step: StepRun, report: TaskResults, buffers: Sequence[Buffer], codec: Codec
) -> tuple[list[Any], ValueSize] | None:
    """The values of a report and their size; None if they must be decoded. Raises ValueError and TypeError."""
    if step.lenders or report.blobs:  # verification and file transfers need the values
        return None
    if step.settings.takes_columns:
        table = codec.decode_lone_table(report.header, buffers)
        rows = None if table is None else lazy_rows(table)
        return None if rows is None else ([rows], ValueSize(rows.items_max))
    count = len(report.items.numbers)
    if step.encoded_items_max <= 0 or buffers or len(report.header) < ITEM_BYTES_MIN * count:
        return None
    if (values := codec.split(bytes(report.header), count)) is None:
        return None
    encoded = [value for value in values if type(value) is EncodedItem]
    step.encoded_items_max -= sum(item.items_max for item in encoded)
    if step.encoded_items_max < 0:
        return None
    size = size_of([value for value in values if type(value) is not EncodedItem], sampled=True)
    return values, size.plus(ValueSize(count + sum(len(item.data) for item in encoded) // CHARACTERS_PER_ITEM))
