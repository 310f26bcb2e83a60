"""The channels on which clients trust the server: Sentinel's, and those of keyspace events."""

from __future__ import annotations

from typing import Final

from flo.wire.messages.redis import DATABASES

SENTINEL_CHANNELS: Final = frozenset(
    b"+switch-master switch-master +sdown -sdown +odown -odown +slave +sentinel -dup-sentinel"
    b" +slave-reconf-sent +slave-reconf-inprog +slave-reconf-done +replica-reconf-done"
    b" +reset-master +elected-leader +try-failover +new-epoch +vote-for-leader +selected-slave"
    b" +promoted-slave +failover-state-select-slave +failover-state-send-slaveof-noone"
    b" +failover-state-wait-promotion +failover-state-reconf-slaves +failover-end failover-end"
    b" +failover-end-for-timeout failover-end-for-timeout +fix-slave-config fix-slave-config"
    b" +convert-to-slave +role-change -role-change +redirect-to-master +config-update-from"
    b" +reboot +monitor -monitor +tilt -tilt __sentinel__:hello".split()
)
"""With the names that go-redis, Lettuce and node-redis expect, but no Sentinel uses."""
_OF_KEYS: Final = (b"__keyspace@", b"__keyevent@")

ANYBODY: Final = -1
SERVER: Final = len(DATABASES)
"""The owners of channels, beside the numbers of the databases."""
_BARRED_SHIFT: Final = 6
BARRED_ALL: Final = ((2 << SERVER) - 1) << _BARRED_SHIFT
"""Flags of a write with scripts, one for each owner: they must not publish to its channels. Only
a node sets them, and they never reach the log."""


def owner_of(channel: bytes) -> int:
    if not channel.startswith(_OF_KEYS):
        return SERVER if channel in SENTINEL_CHANNELS else ANYBODY
    for number in range(SERVER):
        if channel.startswith(b"%d__:" % number, len(_OF_KEYS[0])):
            return number
    return SERVER


def barred(owner: int) -> int:
    """Its flag."""
    return 0 if owner == ANYBODY else 1 << _BARRED_SHIFT + owner
