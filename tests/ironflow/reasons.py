"""Why rows of Ironflow's feature list have no test here, or hold only in part."""

REASONS: dict[int, str] = {
    # Functions, context, steps, sagas
    2: "JavaScript only: a second name for defining a function",
    14: "in part: runs with one key go one at a time, but not to the same worker",
    19: 'in part: "release" is not built, and answers 501',
    53: "types of the SDK's language; nothing reaches the server",
    # Push
    65: "JavaScript only: another name of the handler, within that SDK",
    69: "JavaScript only: the handler's logger, which the server never sees",
    75: "JavaScript only: a warning of the handler, which sends nothing",
    # Workers
    90: "not built: projections answer 501",
    94: "not built: the streaming worker needs HTTP/2, and its call answers 501",
    # Client, events, runs
    # Buckets, config, topics
    # Secrets
    # Errors, utilities
    101: "JavaScript only: Python's client has no objects of their own for KV and config",
    250: "a class within the SDK, which it raises from a step's stored error",
    252: "JavaScript only: a class for the checks that the SDK makes before it sends",
    255: "JavaScript only: a class of its push handler, which the server never sees",
    260: "Flo has no editions: no call answers 402, and those of that edition answer 501",
    264: "JavaScript only: a function of the SDK that reads a field of its own errors",
    265: "JavaScript only: a test for the class of an error",
    267: "the push handler reads this variable itself; the server sees only signatures",
    269: "the SDK's own log, which the server never sees",
    271: "within the SDK: the server gets milliseconds and times",
    **dict.fromkeys(range(272, 278), "JavaScript only: a helper or constant that sends nothing"),
    # Test client
}
