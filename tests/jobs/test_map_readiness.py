"""When a detached map may promise to end without its submitter."""

import pytest

from meshwit.peer.delivery.map_readiness import FirstCalls, find_map_obstacle
from meshwit.peer.delivery.stored_callers import MapFiles
from meshwit.workspace.file_view.call_protocol import CallReport

WHOLE, PARTIAL, OUTSIDE = MapFiles(), MapFiles(omitted={b".h5": b"9.h5"}), MapFiles(outside=b"/data/a")


def reading(*calls, is_viewed=True, **more):
    """Return first calls that read these files, of which the manifest lacks the absolute ones."""
    reports = [CallReport(is_viewed, call.split(), **more) for call in calls]
    unlisted = frozenset(path for report in reports for path in report.read if path.startswith(b"/"))
    return FirstCalls(reports, unlisted, is_software_sent=True)


@pytest.mark.parametrize(
    ("sent", "first", "with_views", "with_copies"),
    [
        (WHOLE, None, "no", "no"),
        (PARTIAL, None, "no", "no"),
        (OUTSIDE, None, "no", "no"),
        (WHOLE, reading(), "not yet", "not yet"),
        (OUTSIDE, reading(b""), "yes", "no"),
        (WHOLE, reading(b"")._replace(is_software_sent=False), "not yet", "yes"),
        (WHOLE, reading(b"0.h5", b"1.h5"), "yes", "yes"),
        (PARTIAL, reading(b"0.h5", b"1.h5"), "no", "no"),
        (PARTIAL, reading(b"0.csv", b"1.csv"), "yes", "yes"),
        (WHOLE, reading(b"/model"), "not yet", "no"),
        (WHOLE, reading(b"/model", b""), "yes", "no"),
        (WHOLE, reading(b"/data/0", b"/data/1"), "no", "no"),
        (WHOLE, reading(b"")._replace(private=frozenset([b"/key"])), "no", "no"),
        (WHOLE, reading(b"", uses_service=True), "no", "no"),
        (WHOLE, reading(b"", unobserved="native code (h5py)"), "no", "no"),
        (OUTSIDE, reading(b"")._replace(unsent="/data/a is too large"), "no", "no"),
        (WHOLE, reading(b"", needs_view="starts a program"), "yes", "no"),
        (WHOLE, reading(b"", is_viewed=False), "no", "yes"),
    ],
)
def test_whether_the_submitter_may_be_switched_off(sent, first, with_views, with_copies):
    for has_views, expected in ((True, with_views), (False, with_copies)):
        reason, is_temporary, _ = find_map_obstacle(sent, first, has_views=has_views)
        assert ("not yet" if is_temporary else "no" if reason else "yes") == expected
