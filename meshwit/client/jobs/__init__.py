"""Start jobs, follow them, report their outcomes and save their results."""
