"""Shows a task the caller's files at the caller's paths, keeps its writes private, and records what it read.

Theory of operation. A task's root folder is a FUSE mount, which `mounted_view` owns. A request passes three layers:

1. `filesystem` gives it the meaning and the permissions that it would have on the caller's disk.
2. `write_layer` lays the task's own changes over the caller's tree. `read_tracking` notes each use of that tree.
   The bytes of a written file are in a `nodes.PrivateContent`, which copies the caller's only when it has to.
3. A `FileSource` supplies the tree: `caller_files` on the caller's device, and `remote_files` elsewhere. That one sends
   `queries` through both peers to `exports`, and finds the contents among the cached `blocks`.

When the task ends, `layer_changes` turns the layer into entries. They go to `workspace.commits` with the observations.
`view_or_copy` decides which devices use a view, and `stalls` when a task that waits for files is reported.
`batches` lets short tasks share their queries and commits.

Invariants:

- Only a commit changes the caller's files. So an attempt can be dropped at any time, and leaves nothing but the files
  that the user has declared live. That holds until it connects to another program; see `connections`. A training
  is the exception: its view *writes through*, committing each closed file.
- Each version of a file has its own inode and its own blocks. Neither the kernel's pages nor the block cache can
  therefore be stale; only the mapping from a name to a version can.
- The kernel's names for data expire between tasks, so each task looks up all that it uses, and is observed. Names of
  software last, and are compared with the caller's between jobs.
- Prefetching only fills caches. It never adds to what a task depends on.

Threads. One thread answers the kernel, one request at a time, with the view's lock held. The task's driver takes that
lock to begin and to finish a task. It makes names expire without the lock, since the kernel then waits for requests.
With live paths, a timer thread takes the lock to send logs. Further threads answer the calls that are held back.

Failures. An `OSError` is one that the program would also have got at the caller, so the program receives it. Anything
else is a `ViewFaultError`: the request fails with EIO, and the fault goes into the observations. The attempt then does
not count, whatever its exit code, because a pipeline can hide such an error. A process that waits for a request cannot
even be killed, so every request must be answered, and the peer fails a query for files if the leader falls silent.
"""
