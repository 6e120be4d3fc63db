"""The worker's end of a Python call: apply the caller's state, guard its files and run the call."""
