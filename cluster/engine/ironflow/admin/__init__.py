"""API keys, projects and environments."""
