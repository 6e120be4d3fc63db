"""Runs `meshwit.each` of any release for each line of JSON on stdin, so that a thousand jobs need one start."""

import json
import logging
import os
import sys

import meshwit


class Notes(logging.Handler):
    lines: list[str] = []

    def emit(self, record):
        self.lines.append(record.getMessage())


def main():
    logging.getLogger("meshwit").addHandler(Notes())
    for line in sys.stdin:
        job = json.loads(line)
        os.chdir(job["folder"])
        Notes.lines.clear()
        rows = meshwit.each(job["command"], job["inputs"], here=job["here"])
        os.chdir("/")
        print(json.dumps({"rows": rows, "notes": Notes.lines}), flush=True)


if __name__ == "__main__":
    main()
