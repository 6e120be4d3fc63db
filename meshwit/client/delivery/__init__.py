"""Brings the recorded results of a job to its destination, or to any folder."""
