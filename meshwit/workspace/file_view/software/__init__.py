"""Shows a caller's software to all slots of a device through one mount, so that they share the kernel's caches.

One process, the `keeper`, serves a `mount` for each caller. A slot's view reaches it through a `link`, and puts the
software folders of that mount over its own. The kernel keeps every name, attribute and page of them, and makes no
request for `open`. So a program that any slot has run before starts without a request.

The price is that reads are not observed, and that nothing can be changed there:

- The software is taken to be constant during a job, and is compared with the caller's once for each job.
- The `filesystem` refuses every change but bytecode. The attempt that has asked is discarded, and is repeated in a view
  that shares nothing. A refused write stays in the kernel's pages, so it discards all attempts, and ends the mount.
- The kernel itself refuses to rename or link a file from one mount to another, and it takes all files for the
  caller's own when a program asks whether they are writable. It reports writes to a memory map too late. So views
  intercept those calls. They also notice the tools that would skip a folder because it is another mount.
- Cached runs, named maps and runs that cannot be repeated do not use the mount.
"""
