"""What it takes to write a user's files on real disks: syncs, mount points, and the attributes of outputs."""
