"""Lending to and borrowing from other meshes."""
