"""Hashes, and the rows that sets share with them."""
