"""What it takes to write a user's files on real disks: descriptors, syncs, mount points, and outputs' attributes."""
