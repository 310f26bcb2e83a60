"""Sources of webhooks, and their deliveries."""
