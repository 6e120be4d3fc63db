"""Boards: peers on which lenders post offers, and which connect borrowers to them."""
