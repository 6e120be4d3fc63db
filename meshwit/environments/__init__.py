"""Python environments that match a caller's, built on the other devices of its owner.

The caller describes itself (`caller`). Its peer pins packages (`inventory`) and packs them (`repacking`). The working
device decides what it lacks (`recipes`), and installs that (`builder`, `installer`) into its `store`.
"""

MANIFEST = "meshwit-environment.json"
"""A file in each complete environment."""
