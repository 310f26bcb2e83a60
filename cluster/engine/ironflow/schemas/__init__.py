"""The registry of event schemas."""
