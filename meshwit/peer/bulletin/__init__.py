"""The bulletin: signed records that every peer stores, and that outlive the device that wrote them."""
