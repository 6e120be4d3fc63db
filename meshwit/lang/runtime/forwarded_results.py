"""Results of a Grid step that only feed other activities, and so stay encoded at the leader.

They are forwarded and recorded with the bytes that their workers wrote, so no message or record changes.
"""

from collections import Counter
from contextlib import suppress
from typing import Any

from meshwit.codec import CodecError, EncodedItem
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import nodes_in
from meshwit.lang.gc_pause import pause_collection
from meshwit.lang.syntax.tree import Span
from meshwit.lang.value_files import find_blobs
from meshwit.lang.value_sizes import size_of
from meshwit.model.lazy_values import LazyValue


class ForwardedResults(LazyValue):
    """A list in which some items are `EncodedItem`s."""

    def __init__(self, items: list[Any], items_max: int) -> None:
        self._items = items
        self.items_max = items_max

    def __len__(self) -> int:
        return len(self._items)

    def head(self, count: int) -> Any:
        with pause_collection():
            return [item.decode() if type(item) is EncodedItem else item for item in self._items[:count]]

    def preview(self, count: int) -> Any:
        shown = []
        for item in self._items:
            if count <= 0:
                break
            shown.append(value := decode_or_null(item))
            count -= 1 + (len(value) if type(value) in (list, tuple, dict) else 0)
        return shown

    def encodable(self) -> Any:
        return self._items


def decode_or_null(item: Any) -> Any:
    """A result as an ordinary value, for display; NULL if it is damaged."""
    with suppress(CodecError):
        return item.decode() if type(item) is EncodedItem else item
    return None


def as_script_value(results: list[Any]) -> Any:
    """The results of a step as a list, lazy if some are encoded. Raises ValueError."""
    decoded = [item for item in results if type(item) is not EncodedItem]
    if len(decoded) == len(results):
        return results
    size = size_of(decoded, sampled=True)
    encoded_items = sum(item.items_max for item in results if type(item) is EncodedItem)
    lazy = ForwardedResults(results, len(results) + size.items + encoded_items)
    return lazy.value if size.array_bytes or any(find_blobs(decoded)) else lazy


def find_forwarded_steps(job: ir.CheckedJob) -> set[Span]:
    """The control calls whose value the script at most counts, apart from passing it to activities on workers."""
    stores: list[tuple[int, ir.Expression]] = []
    passed: list[ir.Expression] = []
    reads: Counter[int] = Counter()
    for node in nodes_in(job.body):
        match node:
            case ir.Load():
                reads[node.variable] += 1
            case ir.MemberOf(target=ir.Load(variable=variable), name="Count"):
                reads[variable] -= 1
            case ir.Store(value=value) if value is not None:
                stores.append((node.variable, _strip_conversion(value)))
            case ir.Invoke() if not node.activity.inline:
                passed += map(_strip_conversion, node.arguments)
    passes = Counter(node.variable for node in passed if isinstance(node, ir.Load))
    passed += [value for variable, value in stores if 0 < passes[variable] == reads[variable]]
    return {node.span for node in passed if isinstance(node, ir.InvokeControl)}


def _strip_conversion(node: ir.Expression) -> ir.Expression:
    return node.operand if isinstance(node, ir.Convert) and node.type in ForwardedResults.types else node
