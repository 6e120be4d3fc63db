"""Sums up one table: `python summarize.py IN OUT`."""

import sys

import pandas as pd

pd.read_csv(sys.argv[1]).groupby("c").agg(["mean", "median"]).to_csv(sys.argv[2])
