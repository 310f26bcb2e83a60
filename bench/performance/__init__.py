"""Measures all figures of the performance page with the other benchmarks, and writes them."""
