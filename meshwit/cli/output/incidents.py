"""Record the incidents of a followed job."""

from meshwit import events
from meshwit.cli.output.terminal import one_line
from meshwit.cli.output.watching import Watcher
from meshwit.model.display_text import group_reasons
from meshwit.reporting.incidents import JobIncidents, earlier_run_warning, format_waiting


class Incidents(JobIncidents):
    """Records a job's incidents and forwards its events to a watcher.

    Args:
        names_left_out: immediately report which peers are excluded from a step, and why.
        names_earlier_runs: report runs that may write the same files, in time to stop them, why the job waits,
            and whether it is protected.

    Attributes:
        has_moved: the job has had more than one leader.
        is_protected: it can end without this device.
    """

    def __init__(self, watching: Watcher, *, names_left_out: bool = False, names_earlier_runs: bool = False) -> None:
        super().__init__()
        self._names_left_out = names_left_out
        self._names_earlier_runs = names_earlier_runs
        self.has_moved = False
        self.is_protected = False
        self.say = watching.say
        self.lost = watching.lost
        self._watching = watching

    def __call__(self, event: events.JobEvent) -> None:
        """Note the event, then show it."""
        if self._names_left_out and isinstance(event, events.PeersLeftOut):
            news = {
                one_line(name, 60): reason
                for name, reason in sorted(event.peers.items())
                if self.left_out.get((name, event.activity)) != reason
            }
            for names, reason in group_reasons(news):
                self.say(f"{one_line(event.activity, 60)} without {names}: {one_line(reason, 300)}")
        if self._names_earlier_runs and isinstance(event, events.EarlierRunFound):
            self.say(earlier_run_warning(event.job))
        if self._names_earlier_runs and isinstance(event, events.JobWaiting):
            self.say(format_waiting(event.reason, event.starts_at))
        if isinstance(event, events.ProtectionChanged):
            self.is_protected = event.is_protected
            if self._names_earlier_runs:
                self.say(one_line(event.text, 400))
        self.has_moved |= event.epoch > 1
        self.note(event)
        self._watching(event)
