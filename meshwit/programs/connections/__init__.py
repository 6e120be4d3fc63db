"""Notices when a command connects to another program, and checks it before that; see `meshwit.attempts`.

A view does this itself, in `file_view.connections`. Without one, there are two ways:

- `copy_guard` has Linux hold back the calls of a run in a copy.
- `socket_watch` works everywhere, but learns of a connection only afterwards, and can miss a short one.

Either way, `run_claims` speaks for the attempt to the job's leader.
"""
