"""The script of a job, for those who did not submit it."""

import msgspec


class JobScript(msgspec.Struct, frozen=True):
    """A script, used to name a job's results and locate its errors.

    Attributes:
        text: the source; `filename` is its name in messages.
        job: name of the job in the script.
        parameters: as a user would type them; large values and defaults are omitted.
        folder: base folder for its files on the submitting device; may be unknown.
    """

    text: str
    filename: str
    job: str
    parameters: dict[str, str] = {}
    folder: str = ""
