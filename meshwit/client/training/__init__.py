"""`meshwit train`: a group of processes that start together."""
