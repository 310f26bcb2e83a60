"""Changing one of the two numbers of a backoff."""

import pytest

from cluster.levels import PARTIAL_RETRIES
from cluster.primitives.group.layouts import GROUP_SET_RETRIES
from cluster.primitives.objects import read_object
from cluster.primitives.queue.layouts import SET_RETRIES
from cluster.primitives.queue.rows import decode_queue, queue_key
from cluster.primitives.table import COMMANDS
from flo._validation.checks import retries_of
from flo.wire.messages.group import GroupInfo, GroupSetRetries
from flo.wire.messages.queue import QueueSetRetries
from tests.unit.node.queue_kit import NS, Q, leader, queue_cluster


@pytest.mark.parametrize(
    ("given", "stored"),
    [
        ((50, None), (50, 60_000)),
        ((None, 90_000), (5000, 90_000)),
        ((70_000, None), (70_000, 70_000)),
        ((None, 2000), (2000, 2000)),
    ],
)
def test_the_other_number_stays_as_far_as_it_can(given, stored):
    cluster = queue_cluster()
    for pauses in ((5000, 60_000), given):
        cluster.run(QueueSetRetries(NS, Q, *retries_of(*pauses)), node=2)
        cluster.run(GroupSetRetries(NS, b"s", b"g", *retries_of(*pauses)))
    with leader(cluster).replica.view() as (txn, _):
        assert read_object(txn, queue_key(NS, Q), decode_queue).retries == stored
    assert cluster.run(GroupInfo(NS, b"s", b"g")).retries == stored


@pytest.mark.parametrize("code", [SET_RETRIES, GROUP_SET_RETRIES])
def test_it_needs_the_level(code):
    needs = COMMANDS[code].needs
    assert needs((code, 5, None)) == needs((code, None, 5)) == PARTIAL_RETRIES > needs((code, 0, 0))
