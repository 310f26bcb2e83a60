"""Compares stored data with what its release saw."""

import json

from flo import FloClient
from tests.releases.export import export_of
from tests.releases.kept import Kept
from tests.releases.seen import lacking, seen

_KEPT_A_WEEK = ("engine stream @events", "patterns stream @events")
PASSING = ("key hour", "key day", "key {order:7}timed", "stream aged", *_KEPT_A_WEEK)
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


def without_throttle_time(document):
    """Level 20 drops the time that a throttle has given to a run."""
    is_throttled = document.get("function") == "throttled"
    return {name: it for name, it in document.items() if not is_throttled or name != "until_ms"}


async def check_seen(client: FloClient, kept: Kept, *, is_raised: bool = False) -> None:
    """What the release read, and the whole export."""
    expected, exports = dict(kept.seen), [await export_of(client), kept.export()]
    if is_raised and "engine export" in expected:
        expected["engine export"] = [*map(without_throttle_time, expected["engine export"])]
        exports = [[without_throttle_time(json.loads(it)) for it in each] for each in exports]
    differing = lacking(expected, await seen(client, kept.told["namespaces"], kept.told["groups"]))
    assert not differing, differing
    assert exports[0] == exports[1]
