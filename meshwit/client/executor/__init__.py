"""`meshwit.Executor` and the streams that carry its calls."""
