"""Lending this device to other meshes: the terms, and a worker that runs borrowed tasks in the sandbox."""
