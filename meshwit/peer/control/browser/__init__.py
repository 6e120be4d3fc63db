"""What the control API does for browsers alone: bookmarks, uploads and guests."""
