"""Why rows of Ironflow's feature list have no test here."""

REASONS: dict[int, str] = {
    # Functions, context, steps, sagas
    2: "JavaScript only: a second name for defining a function",
    53: "types of the SDK's language; nothing reaches the server",
    # Push
    65: "JavaScript only: another name of the handler, within that SDK",
    69: "JavaScript only: the handler's logger, which the server never sees",
    75: "JavaScript only: a warning of the handler, which sends nothing",
    # Subscriptions
    199: "JavaScript only: a timer of the client, which the server never sees",
    211: "JavaScript only: the client's view of its connection",
    # Errors, utilities
    101: "JavaScript only: Python's client has no objects of their own for KV and config",
    250: "a class within the SDK, which it raises from a step's stored error",
    252: "JavaScript only: a class for the checks that the SDK makes before it sends",
    255: "JavaScript only: a class of its push handler, which the server never sees",
    264: "JavaScript only: a function of the SDK that reads a field of its own errors",
    265: "JavaScript only: a test for the class of an error",
    267: "the push handler reads this variable itself; the server sees only signatures",
    269: "the SDK's own log, which the server never sees",
    271: "within the SDK: the server gets milliseconds and times",
    **dict.fromkeys(range(272, 278), "JavaScript only: a helper or constant that sends nothing"),
}
