"""What a large state costs: `flo bench storage`."""
