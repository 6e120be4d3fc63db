"""What it takes to keep a user's files on real disks: descriptors, syncs, mount points, attributes and order."""
