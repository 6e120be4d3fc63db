"""Job outcomes reach another peer unchanged."""

import pytest

from meshwit.codec import Codec, CodecError
from meshwit.files.blob_store import BlobStore
from meshwit.lang.control import Failure
from meshwit.outcome import JobError, JobState, Outcome
from meshwit.peer.jobs.remote.outcome_messages import blobs_of, outcome_message, read_outcome
from meshwit.peer.protocol.job_script import JobScript


def test_partial_results_are_sent(tmp_path):
    failure = Failure("5 is bad")
    error = JobError(failure.message, 3, failure, "a.wit")
    store = BlobStore(tmp_path)
    blob = store.put(b"a picture")
    outcome = Outcome(
        JobState.FAILED, {"n": 1, "none": None, "picture": blob}, [2], ["told"], error, {"xs": {0: 4, 7: 5}}
    )
    codec = Codec([store.wire_type()])
    reported, buffers = outcome_message(1, JobScript("text", "a.wit", "Main"), outcome, codec)
    assert not reported.why
    assert read_outcome(reported, buffers, codec) == outcome
    assert blobs_of(buffers) == [(blob.hash, blob.size)]


@pytest.mark.parametrize("buffers", [[], [b""], [b"\xc1"], [b"\x93\x01\x02\x03"]])
def test_attack_an_outcome_without_its_blobs_is_refused(buffers):
    with pytest.raises(CodecError):
        blobs_of(buffers)
