"""Worker processes that serve a single step: on chosen GPUs, or in a sandbox."""
