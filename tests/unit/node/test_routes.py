"""What the router remembers for speed stays right and small."""

from typing import TYPE_CHECKING, cast

from cluster.routing.calls import Call
from cluster.routing.deadlines import CallDeadlines
from cluster.services.routes import NAMES_MAX, PartitionLookupCache
from flo.wire.routing import partition_of
from tests.unit.node.kit import Calls

if TYPE_CHECKING:
    from cluster.routing.deadlines import DeadlineBucket


def test_a_remembered_partition_is_that_of_the_hash() -> None:
    homes = PartitionLookupCache(64)
    names = [(b"a", b"bc"), (b"ab", b"c"), (b"a", b"{tag}1"), (b"a", b"long" * 100)]
    for namespace, name in names * 2:
        assert homes.partition_of(namespace, name) == partition_of(namespace, name, 64)
    assert len(homes.known) == 3, "long names are not remembered"


def test_only_so_many_names_are_remembered() -> None:
    homes = PartitionLookupCache(8)
    for number in range(NAMES_MAX + 1):
        homes.partition_of(b"ns", b"%d" % number)
    assert 0 < len(homes.known) <= NAMES_MAX


def test_deadlines_keep_the_calls_that_have_not_ended_in_order() -> None:
    deadlines, dispatcher = CallDeadlines(), Calls().dispatcher
    first, second, third, fourth = (Call(dispatcher, 0, 0, (), print) for _ in range(4))
    for call in (first, second, third):
        deadlines.set(call, 1.0)
    cast("DeadlineBucket", second.bucket).remove(second)
    assert deadlines.calls() == [first, third]
    deadlines.set(first, 2.0)
    deadlines.set(third, 2.0)
    deadlines.set(fourth, 1.0)
    assert deadlines.calls() == [fourth, first, third]


def test_a_deadline_in_a_bucket_that_has_expired_is_kept() -> None:
    deadlines, dispatcher = CallDeadlines(), Calls().dispatcher
    ended, late = (Call(dispatcher, 0, 0, (), print) for _ in range(2))
    deadlines.set(ended, 1.0)
    cast("DeadlineBucket", ended.bucket).remove(ended)
    deadlines.expire(2.0)
    deadlines.set(late, 1.0)
    assert deadlines.calls() == [late]
