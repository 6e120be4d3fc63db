"""Credit between meshes, kept as receipts that both sides sign."""
