"""A code is called wrong only if the member that might have shown it could be asked."""

import pytest

from meshwit.peer.mesh.membership.join_advice import explain_code_failure
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.trust.join_effects import JoinRefused, RefusalKind

ASKED, OTHER = ("192.168.1.7", 7723), ("192.168.1.8", 7724)


@pytest.mark.parametrize(
    ("refusal", "failure", "is_wrong", "advice"),
    [
        (RefusalKind.WRONG_CODE, None, True, "its hint"),
        (RefusalKind.UNKNOWN_CODE, None, True, "--peer HOST"),
        (RefusalKind.UNKNOWN_CODE, "refused", True, "its hint"),
        (RefusalKind.UNKNOWN_CODE, "timeout", False, "TCP port 7724"),
        (RefusalKind.UNKNOWN_CODE, "unreachable", False, "192.168.1.8:7724"),
        (RefusalKind.WRONG_CODE, "timeout", True, "TCP port 7724"),
        (RefusalKind.CLOSED, None, False, "its hint"),
        (None, "refused", False, "`meshwit up` there"),
        (None, None, False, "--peer HOST"),
    ],
)
def test_cause_and_advice(refusal, failure, is_wrong, advice):
    refusals = [] if refusal is None else [(ASKED, JoinRefused("its reason", "its hint", refusal))]
    explained = explain_code_failure(refusals, [(OTHER, LinkError(failure, "it failed"))] if failure else [])
    assert explained.is_wrong == is_wrong and advice in explained.text
