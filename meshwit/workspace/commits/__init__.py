"""Validates the changes of tasks, and applies them to the caller's folder as reversible transactions.

Theory of operation. This is optimistic concurrency control. Attempts run side by side in views or copies, and
`destination` takes them one at a time through these steps:

1. `outdated_inputs` compares what an attempt has read with the folder as it is now.
2. `validation` decides what to do with each path that it has changed. `tool_state` first drops contested caches.
3. `transaction_plan` stages the new files and whole new folders under hidden names, and lists the renames.
4. `journal` records that transaction, and `transactions` performs it.

Any of the first three can discard the attempt. `rerun_placement` then decides where and how it is repeated.

Invariants:

- The attempts that count give the result of running them one after another, in the order of their commits. The
  exceptions are in `docs/reference/path-kinds.md`.
- An attempt never replaces or deletes a version that it has not seen. The exceptions are live files, those of a
  training, and settings that another task of the job has written. There the last version wins.
- A replaced or deleted file is renamed, not removed, so that `undo` can restore it.
- A task's changes and the record that calls it done are one transaction. A resumed job neither loses nor repeats it.
- Changes may come from a device that is not trusted, so every path is checked before it is used.

Threads. Any thread or process may commit. Locks are taken in this order: that of the `Destination`, the folder's lock
file, which excludes other processes, and `FOLDER_LOCK`, which keeps this process from copying a half-changed folder.
Before all these, an attempt from a view locks the files that it has opened. Most of the user's programs take no lock,
so the files to be replaced are checked once more after staging. A timer thread syncs new files; see `sync_groups`.
A group of attempts keeps the folder's lock file between them, and releases it before it waits for a locked file.

Failures. An exception reverses the transaction before it propagates. After a kill or a power cut, the next process to
lock the folder does so, unless the folder shows that all steps were taken. The `journal` explains what is synced when.
"""
