"""Membership of a running peer: joining, admission, expulsion, device owners and merging meshes."""
