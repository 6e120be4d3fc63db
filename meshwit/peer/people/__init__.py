"""The people of a mesh: their roles, their devices' limits and their usage."""
