"""Sends the logs and checkpoints of a task to its caller while the task runs; see `workspace.live_paths`."""
