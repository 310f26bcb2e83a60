"""Stores and runs scripts; the package `lua` has their runtime."""
