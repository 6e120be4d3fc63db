"""What a leader knows about single items, and how a person steers them."""
