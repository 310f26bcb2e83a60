"""Why rows of Ironflow's feature list have no test here."""

REASONS: dict[int, str] = {
    # Functions, context, steps, sagas
    # Push
    65: "JavaScript only: another name of the handler, within that SDK",
    69: "JavaScript only: the handler's logger, which the server never sees",
    75: "JavaScript only: a warning of the handler, which sends nothing",
    # Workers
    # Client, events, runs
    # Buckets, config, topics
    # Secrets
    # Errors, utilities
    # Test client
}
