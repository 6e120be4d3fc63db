"""Links to outsiders: partners, blocks and the search for lenders."""
