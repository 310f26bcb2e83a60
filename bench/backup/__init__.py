"""What a backup costs the writers, and how backup and restore grow with the data."""
