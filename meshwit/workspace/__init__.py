"""A caller's folder and its copies: what a task sees, whether its changes count, and how they are applied."""
