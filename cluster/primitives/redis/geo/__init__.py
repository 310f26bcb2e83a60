"""Geospatial indexes."""
