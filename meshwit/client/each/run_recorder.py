"""Writes each ended run to the files that the user has asked for: a job log, results, and the table of a study."""

import os
from pathlib import Path
from typing import NamedTuple

import msgspec

from meshwit.blob import BlobSource
from meshwit.client.each.run_records import GrowingTable, JobLog, ResultFiles, Study, log_row
from meshwit.client.each.runner import EndedRun
from meshwit.programs.studies import compile_patterns
from meshwit.programs.templates import FieldSyntax, Inputs


class RecordFiles(msgspec.Struct, frozen=True):
    """The paths, as the user wrote them; empty if unwanted. `names` are those of the input columns."""

    names: list[bytes]
    joblog: bytes
    results: bytes
    table: bytes
    patterns: dict[str, str]
    resumes: bool


class StudyTable(NamedTuple):
    """A study and its file."""

    study: Study
    table: GrowingTable


class RunRecorder:
    """Records ended runs in files, whose names are relative to the current directory.

    With `resumes`, tables keep their rows. Raises OSError and ValueError.
    """

    def __init__(
        self, files: RecordFiles, store: BlobSource, *, resumes: bool, syntax: FieldSyntax | None = None
    ) -> None:
        self._names, self._store, results = list(map(os.fsdecode, files.names)), store, os.fsdecode(files.results)
        joblog = "+" * (resumes and not files.joblog.startswith(b"+")) + os.fsdecode(files.joblog)
        self.log = JobLog(joblog, resume=files.resumes) if files.joblog else None
        self.files = self.log_table = self.study = None
        if results.endswith(".json") or results.startswith("-."):
            raise ValueError("--results takes a folder, or a .csv or .tsv file")
        if results.endswith((".csv", ".tsv")):
            self.log_table = GrowingTable(Path(results), resume=resumes)
        elif results:
            self.files = ResultFiles(results, self._names, len(self._names), syntax)
        if files.table:
            study = Study(self._names, compile_patterns(files.patterns))
            self.study = StudyTable(study, GrowingTable(Path(os.fsdecode(files.table)), resume=resumes))

    def list_files(self, inputs: Inputs) -> list[Path]:
        """The files that `add` extends or creates for a run."""
        tables = self.log, self.log_table, self.study.table if self.study else None
        return [table.file for table in tables if table] + (self.files.list_new(inputs) if self.files else [])

    def add(self, run: EndedRun, home: str) -> None:
        """Record a run; `home` is the name of the caller's device."""
        if self.files:
            self.files.add(run, self._store)
        if self.log_table:
            self.log_table.add(log_row(run, self._names, home, self._store))
        if self.study:
            self.study.table.add(self.study.study.row(run, self._store))
        if self.log:
            self.log.add(run, home)
