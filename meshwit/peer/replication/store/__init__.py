"""Stores jobs and their records on this device."""
