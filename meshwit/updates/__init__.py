"""`meshwit update`: replaces the meshwit of a running peer, and restores it if the new one does not start."""
