"""Why rows of Ironflow's feature list have no test here."""

REASONS: dict[int, str] = {
    # Functions, context, steps, sagas
    # Push
    # Workers
    # Client, events, runs
    # Buckets, config, topics
    # Secrets
    # Errors, utilities
    # Test client
}
