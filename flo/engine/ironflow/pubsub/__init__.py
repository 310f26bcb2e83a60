"""Subscriptions and consumer groups."""
