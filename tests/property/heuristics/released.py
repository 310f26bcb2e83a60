"""Every kind of difference from a released worker, and why that release's outcome is wrong.

A difference counts as listed only if the release is right once these parts are replaced.
"""

_CORRECTED = (
    # The run stayed awake while it only waited, and so used up its attempts.
    ("829fb162 2734493c", (1, 2), ["function timeout"]),
    # The replay got a semaphore whose timeout the code had acted on. It blocked, or booked.
    ("829fb162 2734493c", (2,), ["late semaphore", "late booking"]),
    # A replay went through the set of `asyncio.wait` in another order.
    ("829fb162", (1, 2), ["loop over done"]),
    # The timeout never fired, as the run was suspended.
    ("829fb162", (2,), ["late wait"]),
    # Any sender could end the run with a message of the wrong type.
    ("829fb162", (2,), ["unhandled", "log and raise", "finally", "unhandled in first"]),
    ("2734493c", (2,), ["log and raise"]),
    # The message was skipped, although the function has a handler for it.
    ("2734493c", (2,), ["except tuple", "except in caller", "suppress", "task.exception"]),
    # One request that hung failed the run, although it had attempts left.
    ("2734493c", (2,), ["hangs once"]),
)


def corrected(commit, edition):
    """The kinds of parts, as `Program` takes them."""
    rows = [kinds for commits, its, kinds in _CORRECTED if commit in commits and edition in its]
    return {kind for kinds in rows for kind in kinds}
