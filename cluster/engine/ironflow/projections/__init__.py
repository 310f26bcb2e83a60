"""Projections that workers run."""
