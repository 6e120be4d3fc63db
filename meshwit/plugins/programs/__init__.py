"""Find, start and communicate with local programs such as Blender."""
