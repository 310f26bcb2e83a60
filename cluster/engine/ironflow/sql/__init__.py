"""SQL projections, which each engine keeps in a store of its own."""
