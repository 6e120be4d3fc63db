"""Starts worker processes on Linux by forking, so that a device imports each module once and shares its memory.

A `fork_server` is a process that has done some imports, runs no task, and forks on request. `process_sources` owns two
kinds of them for a peer, and talks to each through a `fork_link`:

- The **device's server** has imported meshwit. It forks ordinary worker processes, the servers of views, the keeper of
  software mounts, and the templates of this device's own programs.
- A **template** has also imported the installed packages of a Python program, in a view if that is on another device.
  `template_choice` decides which one serves a program, and `template_main` loads it. `import_safety` finds the imports
  that a fork would break, `import_inputs` notices when the imports would give another result, and `random_generators`
  keeps the forks from drawing the same numbers.

A template only saves time. If it fails for any reason, its processes start as they would without it.
"""
