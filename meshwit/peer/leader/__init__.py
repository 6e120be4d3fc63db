"""Job leader: turns a script's commands into steps and task batches, and results into values and events."""
