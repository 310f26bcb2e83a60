"""Entity streams, and the listing of events."""
