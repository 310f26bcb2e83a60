"""Workers that take their jobs over one stream."""
