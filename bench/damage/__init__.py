"""`flo bench damage`: seeded trials with a damaged file, or with a sequence of incidents."""
