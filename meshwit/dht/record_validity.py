"""Validate records, both when stored and when read."""

from collections.abc import Callable

from meshwit.dht.keys import topic_error
from meshwit.dht.messages import encode_record
from meshwit.dht.settings import RECORD_BYTES_MAX, SKEW_S, TTL_S_MAX
from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record, Verifier, record_error


class RecordValidator:
    """Validates records; the clock returns Unix time."""

    def __init__(self, verify: Verifier, admits: Callable[[PeerId], bool], clock: Callable[[], float]) -> None:
        self._verify = verify
        self._admits = admits
        self._clock = clock

    def find_error(self, record: Record, level: int) -> str:
        """The reason why a record is invalid; empty if it is valid. The signature comes last, as it costs most."""
        return (
            topic_error(record.topic, record.owner, level)
            or ("too long" if len(encode_record(record)) > RECORD_BYTES_MAX else "")
            or self.lifetime_error(record)
            or ("" if self._admits(record.owner) else "its owner is not a member")
            or record_error(record, self._verify)
        )

    def lifetime_error(self, record: Record) -> str:
        """Why the lifetime is invalid (expired or too long); empty if valid."""
        now = self._clock()
        if record.expires_at < now - SKEW_S:
            return "expired"
        if record.expires_at > now + TTL_S_MAX + SKEW_S:
            return "lives too long"
        return ""
