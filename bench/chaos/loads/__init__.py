"""Clients of each primitive, who record what they are told."""
