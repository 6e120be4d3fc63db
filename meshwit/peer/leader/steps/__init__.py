"""The steps of a job: which peers may run them, how items are assigned, and when they are retried."""
