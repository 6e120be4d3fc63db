"""A note that every file of a folder gives does not bury the one that only one file gives."""

from meshwit.cli.output.progress_state import ProgressState
from meshwit.events import Printed
from meshwit.model.incidents import JobIncidents

UNITS = [f"day{day}.csv, line 2: [{'ug' if day == 40 else 'mg'}/L] are units of the columns" for day in range(60)]
PRINTED = [Printed(at=0.0, item=None, worker=0, text=f"{each}\n", activity="Table.Read") for each in UNITS]


def test_the_screen_has_three_of_a_kind():
    told = list(filter(None, map(ProgressState().fold, PRINTED)))
    assert len(told) == 4 and told[2].endswith("further such notes are not shown") and told[3].endswith(UNITS[40])


def test_a_later_report_begins_with_the_rare_one():
    incidents = JobIncidents()
    for each in PRINTED:
        incidents.note(each)
    assert next(incidents.notes_before(1.0, "job")).endswith(UNITS[40])
