"""What a view does about a task that connects to another program; see `meshwit.attempts` for the rule.

Theory of operation. The kernel holds back each `connect` and each lock of a task until the view has answered.

1. `guard` checks the task before its first connection. It claims the item, has the task's reads validated, and makes
   the files through which the task coordinates with others real: their locks, and their changes so far.
2. From then on, `real_locks` takes each lock at the caller before the task gets its private one.
3. With a real lock, the task must see the current files, and its changes must be applied before the release. Both are
   done by `syncs`, which commits a task that goes on running.

The caller's end is `call_commits` and `held_locks`. A `route` leads there, through the peers or within this process.

Threads. Each held-back call that must wait has a thread of its own, and one more thread releases locks. None of them is
the thread that answers the kernel's requests for files, so they may use the mount, but not with the view's lock held.
"""
