"""The keys of buckets take the patterns of subscriptions."""

from flo.functions._wildcards import Pattern

__all__ = ["Pattern"]
