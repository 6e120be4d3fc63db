"""Mesh networking: discover peers, stay linked to them, and exchange their records."""
