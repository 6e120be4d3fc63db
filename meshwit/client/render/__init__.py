"""Render a Blender scene: find its files, submit its frames, and save them as they arrive."""
