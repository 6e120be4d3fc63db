"""Linux's means for a file view: namespaces, the FUSE protocol, and the paths that belong to a device."""
