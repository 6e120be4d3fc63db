"""Runs scripts in child processes of the peer, so that their values never block it or stay in its memory."""
