"""The four ways of joining: the texts shown, the messages sent, and the result on both sides."""

import msgspec
import pytest
from small_mesh import NOW, JoinExchange, admitted, build_chains, by_id, device, founded, seeded_entropy

from meshwit.peer.trust.certificates import DEPTH_MAX
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.join_tokens import make_token, read_token
from meshwit.peer.trust.joining import (
    APPROVAL_S,
    STEP_S,
    Admit,
    AdmitterState,
    AskCode,
    Confirm,
    Joined,
    JoinMethod,
    JoinRefused,
    RefusalKind,
    Show,
)
from meshwit.peer.trust.membership import admits, expel

pytestmark = pytest.mark.also_in("lowest")

HOME = founded()


def code_meeting(typed=None, **options):
    """A meeting in which the member shows a code and the joiner types it, or another text."""
    meeting = JoinExchange(HOME, **options)
    code = meeting.codes.new(NOW, seeded_entropy("code"))
    meeting.begin()
    meeting.from_joiner(meeting.joiner.code(typed or code, NOW))
    return meeting


def token_meeting(**options):
    token = read_token(make_token(HOME, device("ada"), NOW, 1, (), seeded_entropy("token")), NOW)
    return JoinExchange(HOME, token=token, **options)


def assert_joined(meeting, way, name="bob"):
    joined, admit = meeting.last("joiner"), meeting.last("member")
    assert isinstance(joined, Joined) and isinstance(admit, Admit)
    assert joined.way == admit.way == way
    assert joined.membership.chain == admit.chain and admit.chain[-1] == admit.certificate
    assert joined.membership.name == admit.certificate.name == name
    assert joined.membership.mesh_key == HOME.mesh_key and joined.membership.mesh_name == "home"
    assert joined.membership.secrets == HOME.secrets
    assert admits(HOME, admit.chain, device("bob").public_key, NOW) == ""
    assert meeting.joiner.next_deadline() is meeting.admitter.next_deadline() is None


def test_join_by_code():
    meeting = code_meeting()
    assert_joined(meeting, JoinMethod.CODE)
    assert meeting.last("joiner").addresses == (("192.168.1.2", 4100),)
    assert meeting.last("member").code and not meeting.codes.open_codes(NOW)


def test_initial_code_needs_no_prompt():
    meeting = JoinExchange(HOME, code=f" {_shown(JoinExchange(HOME).codes)} ".replace("-", " "))
    meeting.codes.new(NOW, seeded_entropy("shown"))
    assert_joined(meeting.begin(), JoinMethod.CODE)
    assert meeting.at_joiner == [meeting.last("joiner")]


def _shown(book):
    return book.new(NOW, seeded_entropy("shown"))


def test_join_by_approval():
    meeting = JoinExchange(HOME).begin()
    assert meeting.at_joiner == [AskCode(), Show(meeting.joiner.words, "home")]
    assert meeting.at_member == [Show(meeting.joiner.words, "bob")]
    assert meeting.admitter.state is AdmitterState.PENDING
    assert meeting.admitter.words == meeting.joiner.words and meeting.admitter.name == "bob"
    assert meeting.admitter.joiner == device("bob").id
    assert_joined(meeting.approve(), JoinMethod.APPROVAL)


def test_join_by_code_while_pending():
    meeting = code_meeting()
    assert meeting.admitter.words, "it was pending"
    with pytest.raises(TrustError, match="is no longer waiting"):
        meeting.admitter.approve(NOW)


def test_token_works_at_any_member():
    chains = build_chains(HOME, ("ada", "cid"))
    token = read_token(make_token(HOME, device("ada"), NOW, 1, (), seeded_entropy("token")), NOW)
    cids = msgspec.structs.replace(HOME, chain=chains["cid"])
    meeting = JoinExchange(cids, member="cid", token=token).begin()
    assert_joined(meeting, JoinMethod.TOKEN)
    assert [each.name for each in meeting.last("joiner").membership.chain] == ["ada", "cid", "bob"]


def test_token_admits_many():
    for name in ("bob", "cid", "dan"):
        meeting = token_meeting(joiner=name).begin()
        assert isinstance(meeting.last("joiner"), Joined)


def test_join_open_mesh_on_request():
    meeting = JoinExchange(msgspec.structs.replace(HOME, open=True), accept_open=True).begin()
    assert_joined(meeting, JoinMethod.OPEN)
    assert meeting.last("joiner").membership.open


def test_joiner_confirms_words():
    meeting = JoinExchange(HOME, confirm=True).begin().approve()
    assert meeting.last("joiner") == Confirm(meeting.joiner.words, "home")
    meeting.from_joiner(meeting.joiner.confirm(NOW))
    assert_joined(meeting, JoinMethod.APPROVAL)


def test_joiner_rejects_words():
    meeting = JoinExchange(HOME, confirm=True).begin().approve()
    meeting.from_joiner(meeting.joiner.deny(NOW))
    assert meeting.last("joiner").why is RefusalKind.DENIED
    with pytest.raises(TrustError, match="approved"):
        meeting.joiner.confirm(NOW)


def test_a_taken_name_gets_a_number():
    assert_joined(JoinExchange(HOME, taken={"bob"}).begin().approve(), JoinMethod.APPROVAL, "bob-2")
    assert_joined(JoinExchange(HOME, taken={"bob", "BOB-2"}).begin().approve(), JoinMethod.APPROVAL, "bob-3")


def test_welcome_uses_state_at_approval():
    """A secret that was replaced during the wait is not handed out any more."""
    meeting = JoinExchange(HOME).begin()
    chains = build_chains(HOME, ("ada", "cid"))
    meeting.membership, record = expel(HOME, device("ada"), device("cid").id, by_id(chains), NOW, bytes(40))
    meeting.approve()
    joined = meeting.last("joiner")
    assert joined.membership.secrets == meeting.membership.secrets[:1]
    assert joined.membership.expulsions == (record,)


def test_member_rejects():
    meeting = JoinExchange(HOME).begin()
    meeting.from_member(meeting.admitter.deny(NOW))
    assert meeting.last("joiner") == JoinRefused("a member declined", "", RefusalKind.DENIED)


def test_approval_times_out():
    meeting = JoinExchange(HOME).begin()
    late = NOW + APPROVAL_S
    assert meeting.admitter.next_deadline() == late and meeting.admitter.tick(late - 1) == []
    meeting.from_member(meeting.admitter.approve(late))
    assert meeting.last("joiner").why is meeting.last("member").why is RefusalKind.TIMEOUT
    assert not any(isinstance(each, Admit) for each in meeting.at_member)


def test_joiner_cancels():
    meeting = JoinExchange(HOME).begin()
    meeting.from_joiner(meeting.joiner.give_up())
    assert meeting.last("member").why is RefusalKind.GIVEN_UP
    with pytest.raises(TrustError, match="is no longer waiting"):
        meeting.admitter.approve(NOW)
    assert meeting.joiner.give_up() == []


def test_silence_times_out_both_sides():
    meeting = JoinExchange(HOME)
    meeting.joiner.start(NOW)
    for machine in (meeting.joiner, meeting.admitter):
        assert machine.next_deadline() == NOW + STEP_S
        assert machine.tick(NOW + STEP_S)[-1].why is RefusalKind.TIMEOUT
        assert machine.tick(NOW + STEP_S) == []


def test_a_mistyped_code_is_explained_and_can_be_typed_again():
    meeting = JoinExchange(HOME).begin()
    with pytest.raises(ValueError, match="did you mean 'otter'"):
        meeting.joiner.code("41-oter-violin", NOW)
    meeting.approve()
    assert isinstance(meeting.last("joiner"), Joined)


def test_a_code_of_another_member_is_not_known_here():
    meeting = JoinExchange(HOME, code="41-otter-violin").begin()
    assert meeting.last("joiner").why is RefusalKind.UNKNOWN_CODE
    assert "41" in meeting.last("joiner").reason and "meshwit invite" in meeting.last("joiner").hint


def test_a_member_at_the_end_of_a_long_chain_admits_nobody():
    chain, by = HOME.chain, "ada"
    while len(chain) < DEPTH_MAX:
        chain, by = admitted(chain, by, f"d{len(chain)}"), f"d{len(chain)}"
    meeting = JoinExchange(msgspec.structs.replace(HOME, chain=chain), member=by).begin().approve()
    assert meeting.last("joiner").why is RefusalKind.FULL


def test_joining_begins_once():
    meeting = JoinExchange(HOME).begin()
    with pytest.raises(RuntimeError, match="already begun"):
        meeting.joiner.start(NOW)
    assert meeting.approve().joiner.code("41-otter-violin", NOW) == []


def test_a_member_may_be_admitted_again_and_keeps_its_name():
    for _ in range(2):
        assert_joined(JoinExchange(HOME).begin().approve(), JoinMethod.APPROVAL)
