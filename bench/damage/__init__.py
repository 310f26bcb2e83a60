"""`flo bench damage`: seeded trials with a damaged file on one of three nodes."""
