"""Summaries of hundreds of devices stay short, and still count all of them."""

from meshwit.model.display_text import group_reasons, list_shares
from meshwit.peer.leader.progress.plan_preview import plan_lines

NAMES = [f"n{number}" for number in range(300)]


def test_shares_name_the_busiest_devices_and_add_up():
    assert list_shares({"attic": 7, "den": 9}) == "9 on den, 7 on attic"
    shares = list_shares(dict.fromkeys(NAMES, 6) | {"n9": 8})
    assert shares == "8 on n9, 6 on n0, 6 on n1, 6 on n2, 1,776 on 296 other devices"


def test_many_devices_are_grouped_by_reason():
    assert group_reasons({"attic": "rests", "den": "rests"}) == [("attic", "rests"), ("den", "rests")]
    reasons = dict.fromkeys(NAMES, "lacks gpu") | {"n0": "rests"}
    assert group_reasons(reasons) == [("n1, n2, n3 and 296 more", "lacks gpu"), ("n0", "rests")]
    assert group_reasons({name: name for name in NAMES})[4:] == [("n4, n5, n6 and 293 more", "has another reason")]


def test_a_plan_has_two_lines():
    shares, _ = plan_lines(1, [], [(name, 1 / 300) for name in NAMES], dict.fromkeys(NAMES, "rests"))
    assert shares.endswith("n7 0.3 % and 292 more")
