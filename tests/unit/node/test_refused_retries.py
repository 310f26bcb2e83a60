"""A limit or a freeze that refuses a retry says nothing about the attempt before it."""

import pytest

from cluster.state.commands import FROZEN, OVER_LIMIT
from flo.wire.status import Ran
from tests.unit.node.kit import Calls, empty_tables, refused, session


@pytest.mark.parametrize(
    "result", [(OVER_LIMIT, b"the namespace is full"), (FROZEN,)], ids=["limit", "freeze"]
)
@pytest.mark.parametrize(("is_retry", "ran"), [(False, Ran.NO), (True, Ran.UNKNOWN)])
def test_the_outcome_is_unknown_only_after_a_lost_attempt(result, is_retry, ran):
    calls = Calls()
    calls.lead(1)
    said = calls.write(context=session(1))
    if is_retry:
        calls.partition.take()[0].waiter.on_unknown()
        calls.tick()
    calls.partition.take()[0].waiter.on_result(result)
    assert refused(said)[1] is ran
    empty_tables(calls)
