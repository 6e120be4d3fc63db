"""File access for activities: paths, saving, copying and patterns."""
