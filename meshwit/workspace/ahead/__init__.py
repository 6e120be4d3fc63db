"""The folder of a job that outlives its submitter: send ahead, compute, deliver.

Theory of operation. A `manifest` describes the folder as it was sent. Each leader adds what the job changes to a
`change_log`, whose sets are replicated with the job's records. A standby that takes over lays both out as a `stand_in`
folder, and works there. When the submitter is back, `change_delivery` applies the sets that its own log lacks.
`peer.delivery` decides when these steps happen, and `client.delivery` performs the submitter's part.

Invariants:

- A set is logged in the same transaction that changes the folder. So the log says exactly which runs a folder has, and
  none is applied twice.
- A delivery replaces or deletes a file only if that is as the job knew it, and no newer job has written it. Otherwise
  that version stays, and the job's is saved beside it.
- A change that the folder has, but that the winning leader's records lack, is named; see `losing_terms`.
- A delivery goes through `workspace.commits`, so `undo` covers it like the runs that ended at home.
- The submitter delivers only to the destination that it has stored itself.

Threads. Everything here blocks, so a peer calls it on a thread or in a child process. The lock of a change log orders
the processes that extend it, and is taken before the folder's lock.

Failures. An interrupted delivery is started again, and skips what is logged. While the folder or its drive is missing,
nothing is applied. A job that needs a file which was not sent is held until its submitter returns.
"""
