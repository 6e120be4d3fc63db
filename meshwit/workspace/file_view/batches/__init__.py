"""Lets the short tasks that a slot gets together share their exchanges with the caller's device.

Theory of operation. A message costs the caller more than a small file does, so a batch should need only a few:

1. `task_words` finds the strings by which the tasks of a batch differ, and `path_forecast` learns how earlier tasks
   made paths of those. The batch's first lookup then fetches the statuses and small contents for all of its tasks.
2. Results wait in the worker process until the batch ends; see `slot_batch`. Those of commands carry their changes.
   The changes of Python calls wait in a `commit_queue`, which is sent before the results are.

Invariants:

- A status serves only the batch in which it was fetched, so it is newer than the submission of each task that sees it.
  To the caller, such a task has merely started a little earlier.
- A forecast only fills caches. Each task is still observed, validated and journalled by itself.
- No task sees a write that is not committed. A call that looks for one makes the queue commit it first.
- After a conflict, the next tasks go one by one, since old statuses and late commits would cause further conflicts.
"""
