"""Compares stored data with what its release saw."""

from flo import FloClient
from tests.releases.export import export_of
from tests.releases.kept import Kept
from tests.releases.seen import lacking, seen

PASSING = ("key hour", "key day", "key {order:7}timed", "stream aged")
"""What has had its time by now: the nodes look at the clock of this machine."""
STATES = ("ready", "delayed", "leased", "dead")
TIMED_STATES = ("delayed", "held", "waiting")
"""Runs leave these when their time has come."""
FROM_THE_START = ("run", "function", "input", "priority", "created_ms")


def lasting(found):
    """What time does not change; of queues the number of all messages."""
    lasts = {}
    for place, value in found.items():
        kind = place.split(" ")[1]
        if kind == "queue":
            lasts[place] = sum(value["info"][state] for state in STATES)
        elif kind == "database":
            lasts[place] = [row for row in value if "expires_at_ms" not in row]
        elif kind == "run":
            lasts[place] = lasting_of_run(value)
        elif kind in ("key", "stream", "function", "keys", "audit") and not place.endswith(PASSING):
            lasts[place] = value
    return {place: value for place, value in lasts.items() if value is not None}


def lasting_of_run(run):
    """None if it has ended and is only kept for a while."""
    if "ended_ms" in run:
        return None if "until_ms" in run else run
    if run["state"] in TIMED_STATES:
        return {name: run.get(name) for name in FROM_THE_START}
    return run


async def check_seen(client: FloClient, kept: Kept) -> None:
    """What the release read, and the whole export."""
    differing = lacking(kept.seen, await seen(client, kept.told["namespaces"], kept.told["groups"]))
    assert not differing, differing
    assert await export_of(client) == kept.export()
