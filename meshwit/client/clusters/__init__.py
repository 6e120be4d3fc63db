"""Temporary peers on existing clusters: Slurm, Dask, Ray and ssh."""
