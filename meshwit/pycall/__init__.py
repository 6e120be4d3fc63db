"""Both ends of a Python call: how the caller serializes and routes it, and how a worker process runs it."""
