"""Faults that only the owner can end: shown once, and standing until they are over."""

from meshwit.model.ids import PeerId
from meshwit.peer.mesh.owner_notices import STANDS_S, Notices


def test_notice_is_sent_once_and_lasts_until_resolved():
    reported, now = [], [0.0]
    copied, complaints = [], []
    notices = Notices(
        PeerId("me"),
        lambda kind, text: reported.append(text),
        lambda peer: "den",
        lambda: copied.append(1),
        lambda peer, why: complaints.append(peer),
        lambda: now[0],
    )
    for _ in range(100):
        notices.add_contact_event("refused", "attic refuses this device: it was admitted by den, who was expelled")
        notices.misbehaved(PeerId("me"), "another device publishes in the name of this one")
        notices.add_duplicate_identity(PeerId("other"))
    notices.misbehaved(PeerId("other"), "sends nonsense")
    assert copied and complaints == ["other"]
    assert len(reported) == 3
    assert all("meshwit leave, then meshwit up" in text for text in reported)
    assert len(notices.standing()) == 3
    notices.accepted()
    assert [each.state for each in notices.standing()] == ["fail", "fail"]
    now[0] = STANDS_S + 1
    assert notices.standing() == []
