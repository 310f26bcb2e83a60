"""Measures workflows and events, of Flo and of other workflow systems."""
