"""Whether a second machine ends everyday work sooner."""
