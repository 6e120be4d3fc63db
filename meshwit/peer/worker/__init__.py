"""The worker: queues and runs task batches for leaders, and keeps running when a leader is lost."""
