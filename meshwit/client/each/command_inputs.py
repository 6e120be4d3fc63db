"""From the arguments and input options of `meshwit each` to its command and runs."""

import codecs
import itertools
import os
import random
import re
import sys
from collections.abc import Iterable, Iterator
from typing import Final

from meshwit.client.each import inputs
from meshwit.client.each.commands import join_command, make_portable
from meshwit.client.each.expansion import blocks
from meshwit.client.each.expansion.computed_fields import ComputedFields
from meshwit.client.each.expansion.study_inputs import grid_sources, parse_named_values, table_source
from meshwit.client.each.options import InputOptions, parse_block
from meshwit.client.each.printing import print_message
from meshwit.client.each.runner import RunInput
from meshwit.client.each.saved_commands import SavedCommand
from meshwit.programs.templates import Template
from meshwit.system import SYSTEM

DEFAULT_PART_BYTES_MAX: Final = 2**26
"""Limits a block of `--pipepart` unless `--block` is given, because the blocks of all open runs are in memory."""


class CommandInputs:
    """The command and its runs. Raises ValueError and OSError.

    Attributes:
        names: one for each column; empty if it has no name.
        total: the number of runs, if known, including those that a replacement string skips.
        syntax: for all templates of the job.
    """

    def __init__(self, options: InputOptions, saved: SavedCommand | None = None) -> None:
        options.check()
        self.options, self._block = options, parse_block(options.block, is_file=options.pipepart)
        self.is_study = bool(options.table or options.grid)
        self.syntax = ComputedFields(plus=options.plus)
        self.total: int | None = None
        self.names: list[str] = []
        self._records: Iterable[inputs.Record] = ()
        self._group = options.lines if options.group is None else options.group
        if saved is not None:
            self.text, self.names = os.fsdecode(saved.text), list(map(os.fsdecode, saved.records.names))
            self.syntax.total = saved.total
        else:
            words = self._find_files(options) if options.pipepart else self._read_sources(options)
            self.text = join_command(
                words, self.names, options.marker, quoted=options.quoted, appends=not options.pipe, syntax=self.syntax
            )
        self.template = Template(
            self.text, self.names, options.marker, repeats_words=options.repeats_words, syntax=self.syntax
        )
        for name in self.template.unknown_names if self.is_study else ():
            print_message(f"{{{name}}} is not replaced: the parameters are {', '.join(filter(None, self.names))}")

    def _find_files(self, options: InputOptions) -> list[str]:
        """Note the files of `--pipepart`, and return the words of the command."""
        words = list(itertools.takewhile(lambda word: word not in inputs.SEPARATORS, options.arguments))
        listed = [word for word in options.arguments[len(words) :] if word != "::::"]
        self._files = [*options.arg_files, *SYSTEM.expand_patterns(listed)]
        if not (words and self._files) or self.is_study or set(listed) & set(inputs.SEPARATORS):
            raise ValueError("--pipepart takes a command, and reads only the files after -a or ::::")
        self._files_bytes = sum(map(blocks.measure_file, self._files))
        return words

    def _read_sources(self, options: InputOptions) -> list[str]:
        """Open the sources of values, and return the words of the command."""
        try:
            separator = re.compile(options.colsep) if options.colsep else None
        except re.error as reason:
            raise ValueError(f"--colsep is not a regular expression: {reason}") from None
        format = inputs.InputFormat(
            delimiter=_unescape(options.delimiter),
            column_separator=separator,
            header=options.header,
            skip_empty=options.skip_empty,
            trim=options.trim,
            continues_lines=bool(options.lines),
        )
        if not (format.delimiter and options.marker):
            raise ValueError("--delimiter and -I cannot be empty")
        words, sources = inputs.parse_sources(options.arguments, format)
        sources[:0] = [format.source(format.lines(each)) for each in options.arg_files]
        sources += [table_source(options.table, print_message)] if options.table else []
        sources += grid_sources(parse_named_values(options.grid, "--grid"))
        if options.pipe and (sources or not words):
            raise ValueError("--pipe takes a command, and reads only stdin")
        if not sources and sys.stdin.isatty():
            raise ValueError("there are no inputs: add `::: A B C`, `:::: FILE`, --grid or --table, or pipe them in")
        sources = sources or [inputs.InputSource(iter(())) if options.pipe else format.source(format.lines("-"))]
        records, names, count = inputs.combine(sources, link=options.link)
        first = list(itertools.islice(records, 1))
        self._records = map(make_portable, itertools.chain(first, records))
        if options.shuffle:
            self._records = list(self._records)
            random.shuffle(self._records)
            count = len(self._records)
        self.names = names or [""] * sum(map(len, first))
        self.total = None if count is None or options.fill else -(-count // (self._group or 1))
        return words

    @property
    def is_numbered_by_slots(self) -> bool:
        """Whether the runs cannot be listed in advance."""
        return self.options.pipe or self.options.fill

    @property
    def has_blocks_per_slot(self) -> bool:
        """Whether the size of the blocks depends on the number of slots."""
        return self._block < 0

    @property
    def is_grouped(self) -> bool:
        """Whether a run can have more or fewer inputs than one."""
        return self.options.fill or self._group not in (None, 1)

    def list_runs(self) -> list[RunInput]:
        """All runs, without using them up."""
        self._records = list(self._records)
        return list(self._number_runs(1))

    def runs(self, slots: int) -> Iterator[RunInput]:
        """The runs; call it once, after all templates are made."""
        if not self.syntax.needs_total:
            return self._number_runs(slots)
        if self.options.pipepart:
            self.syntax.total = sum(1 for _ in self._read_blocks(slots))
        elif self.options.pipe:
            raise ValueError("the number of runs is not known in advance with --pipe: use --pipepart")
        else:
            self._records = list(self._records)
            self.syntax.total = sum(1 for _ in self._number_runs(slots))
        return self._number_runs(slots)

    def _number_runs(self, slots: int) -> Iterator[RunInput]:
        if self.options.pipe:
            return (RunInput(number, (), block) for number, block in enumerate(self._read_blocks(slots), 1))
        records = iter(self._records)
        if self._group is not None:
            records = inputs.group_records(records, self._group)
        elif self.options.fill:
            records = inputs.spread_records(records, slots, self.text)
        return itertools.starmap(RunInput, enumerate(records, 1))

    def _read_blocks(self, slots: int) -> Iterator[bytes]:
        options, size, boundary = self.options, self._block, blocks.LINE_END
        if options.record_start is not None or options.record_end is not None:
            boundary = blocks.RecordBoundary(_unescape(options.record_end or ""), _unescape(options.record_start or ""))
        if not options.pipepart:
            return blocks.split_stream(
                inputs.read_chunks(0),
                boundary,
                size=size,
                records=options.group or 0,
                lines=options.lines or 0,
                header=options.header,
            )
        if self.has_blocks_per_slot:
            size = self._files_bytes // (-size * slots) + 1
        if not options.block:
            size = min(size, DEFAULT_PART_BYTES_MAX)
        if size > blocks.BLOCK_BYTES_MAX:
            raise ValueError(f"--block {options.block} gives blocks of {size:,} bytes, but the limit is 2G")
        return blocks.split_files(self._files, boundary, size=size, header=options.header)


def _unescape(text: str) -> bytes:
    return codecs.escape_decode(os.fsencode(text))[0]
