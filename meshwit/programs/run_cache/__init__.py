"""`--cache`: restores the result of an earlier run whose inputs were the same.

Theory of operation. The inputs of a command are known only after it has run. So an entry's key covers just the folder,
the command and its stdin, and each key can have several entries, which list their further conditions.

A worker traces the run in its view. On the caller's device, `dependencies` turns that trace into conditions on paths
and listings, and `run_settings` adds the variables. Before a later run, `matching` checks them. `job_cache` drives both
directions, `run_store` holds the files, and `sharing` asks the owner's other devices after a miss.

Invariants:

- A hit only produces a reply. That is validated and committed like any other, so it can conflict, and can be undone.
- An entry is described before its run's changes are applied, since those may replace its inputs. It is stored only
  afterwards, and only if the run has counted and nobody has edited an input meanwhile.
- If a run has used something that no condition can express, it is not stored, and `explain` names that obstacle.

Threads. Any thread may look up a run. Entries are written atomically and named by their content, so processes share
the store without a lock.

Failures. A damaged entry, an evicted output or a device that does not answer is a miss. If a restored reply is
discarded, the command runs.
"""
