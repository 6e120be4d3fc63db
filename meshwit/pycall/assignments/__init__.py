"""Repeats in worker processes what the main module assigns to packages, such as `mpmath.mp.dps = 50`."""
