"""`python -m bench projections`: projections, subscribers and rebuilds."""
