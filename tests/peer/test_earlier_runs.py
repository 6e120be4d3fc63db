"""Which unfinished jobs count as earlier runs of a new one."""

from meshwit.model.delivery import DeliveryTerms
from meshwit.peer.jobs.earlier_runs import same_runs
from meshwit.peer.replication.records import Content, JobSpec


def spec_of(id, kind, title, folder):
    shared = {"text": "the text", "filename": "", "name": "Main", "arguments": Content(b"", [], []), "started_at": 0.0}
    terms = DeliveryTerms(kind, folder)
    return JobSpec(id=id, submitter="me", submitter_name="laptop", title=title, delivery=terms, **shared)


def test_jobs_with_a_generated_script_are_the_same_only_with_one_title_and_folder():
    others = [
        spec_of("a", "each", "sort", b"/a"),
        spec_of("b", "each", "gzip", b"/a"),
        spec_of("c", "each", "sort", b"/b"),
    ]
    assert same_runs(others, spec_of("new", "each", "sort", b"/a")) == ["a"]


def test_runs_of_one_script_are_the_same_under_any_title():
    assert same_runs([spec_of("a", "script", "first", b"/a")], spec_of("new", "script", "second", b"/a")) == ["a"]
