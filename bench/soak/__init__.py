"""A mixed load for hours, under which nothing may grow."""
