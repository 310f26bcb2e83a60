"""Redis commands on Flo and on Redis, from one load generator; the failover of Sentinel clients."""
