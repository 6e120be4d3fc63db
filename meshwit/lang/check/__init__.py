"""Syntax tree to checked program: resolves names, types and arguments, and reports errors."""
