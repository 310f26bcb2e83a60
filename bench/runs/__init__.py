"""Measures jobs and durable functions, of Flo and of what Python programs would use instead."""
