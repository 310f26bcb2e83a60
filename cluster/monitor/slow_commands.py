"""Logs and remembers the commands of this node's Redis clients that hold up a partition."""

import logging
from hashlib import sha1
from typing import TYPE_CHECKING

from cluster.findings.applications import NAMED_MAX
from cluster.findings.cluster_view import FindingSubject
from cluster.findings.slow_commands import HELD_UP, HELD_UP_MINUTES, sentence_of
from cluster.monitor.labels import text_of
from cluster.protocols.resp.table import find

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.protocols.resp.in_flight import InFlightRequests, SlowCommand

logger = logging.getLogger("flo.gateway")


class SlowCommandMonitor:
    def __init__(self, in_flight: "InFlightRequests") -> None:
        self._latest: dict[tuple[int, str, str], tuple[float, FindingSubject]] = {}
        """With the time at which each was last seen, oldest first."""
        in_flight.on_hold_up = self._note

    def look(self, now: float) -> tuple[FindingSubject, ...]:
        oldest = now - 60 * HELD_UP_MINUTES
        return tuple([each for seen_at, each in self._latest.values() if seen_at > oldest])

    def _note(self, hold_up: "SlowCommand", now: float) -> None:
        client = hold_up.client
        address = client.last_address or client.link.address("peername")
        found = FindingSubject(
            HELD_UP,
            text_of(client.space.namespace),
            _summary(hold_up.words),
            amount=int(hold_up.seconds),
            detail=f"{address} ({text_of(client.name)})" if client.name else address,
            partition=hold_up.partition,
        )
        if hold_up.is_new:
            logger.warning("%s", sentence_of(found))
        key = (found.partition, found.namespace, found.name)
        self._latest.pop(key, None)
        self._latest[key] = (now, found)
        if len(self._latest) > NAMED_MAX:
            del self._latest[next(iter(self._latest))]


def _summary(words: "Words") -> str:
    """The name with the first key, or with the SHA of a script. Other words may be secrets."""
    row = find(words)
    assert row is not None, "expected a command that the Redis protocol handler has validated"
    name = row.name.upper().replace("|", " ")
    if name in ("EVAL", "EVAL_RO"):
        return f"{name} {sha1(words[1], usedforsecurity=False).hexdigest()}"
    subject = words[1:2] if name in ("EVALSHA", "EVALSHA_RO") else row.keys_in(words)[:1]
    return f"{name} {text_of(subject[0])}" if subject else name
