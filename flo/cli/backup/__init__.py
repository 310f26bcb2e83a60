"""`flo backup` and `flo restore`."""
