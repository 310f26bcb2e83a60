"""Strings and bitmaps."""
