"""The jobs of a peer: submits, lists and resumes them, and connects leader, worker and replication."""
