"""Worker processes that serve a single step or caller: on chosen GPUs, in a sandbox, or in a view."""
