"""Job messages between peers, and their transport over links."""
