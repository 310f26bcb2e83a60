"""Redis commands on Flo and on Redis, from one load generator."""
