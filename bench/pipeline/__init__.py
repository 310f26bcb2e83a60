"""The cost of exactly-once processing."""
