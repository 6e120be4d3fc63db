"""Files reach a view on another device in blocks. This package defines, caches and locates them."""
