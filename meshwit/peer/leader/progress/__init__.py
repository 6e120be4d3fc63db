"""What a leader reports about a job: events, progress, the timeline and explanations."""
