"""Whether a Redis list gave out each of its elements once, and in order.

A pop without a response may have taken one element. The node may also have pushed that one back
later, so each such pop explains one element that is lost or was passed over.
"""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.redis_keys import RedisCall, Tokens


@dataclass(slots=True)
class PopCall:
    """It takes the first element. Times are seconds."""

    node: int
    is_blocking: bool
    start: float
    end: float = math.inf
    outcome: OpOutcome = OpOutcome.UNKNOWN
    token: str | None = None

    def __str__(self) -> str:
        return (
            f"{'BLPOP' if self.is_blocking else 'LPOP'} at node {self.node} got {self.token}"
            f" (from {self.start:.4f} to {self.end:.4f})"
        )


def check_pops(
    name: str, pushes: Sequence[RedisCall], pops: Sequence[PopCall], left: Tokens | None
) -> None:
    """`left` is what the list held after all these calls, if it was read. Raises Violation."""
    pushed = {each.token: each for each in pushes}
    answered = [each for each in pops if each.outcome is OpOutcome.OK]
    taken = {each.token: each for each in answered if each.token is not None}
    found = Counter([*(each.token for each in answered if each.token is not None), *(left or ())])
    for token, count in found.items():
        push = pushed.get(token)
        if push is None or (token in taken and taken[token].end < push.start):
            raise Violation(f"{name}: the list returned {token!r}, which nobody had pushed")
        if push.outcome is OpOutcome.FAILED:
            raise Violation(f"{name}: the reply was 'not run', but the push took effect: {push}")
        if count > 1:
            raise Violation(f"{name}: the list returned the same element {count} times: {push}")
    wrong = [
        f"  {push}\n    {fate}"
        for push in pushes
        if push.outcome is OpOutcome.OK and (fate := _fate(push, pushed, answered, left))
    ]
    unknown = sum(each.outcome is OpOutcome.UNKNOWN for each in pops)
    if len(wrong) > unknown:
        first = (
            f"{name}: more elements are lost or out of order than {unknown} pops without a "
            "response can explain:"
        )
        raise Violation("\n".join([first, *wrong]))


def _fate(
    push: RedisCall,
    pushed: dict[str | None, RedisCall],
    answered: Sequence[PopCall],
    left: Tokens | None,
) -> str | None:
    """What only a pop without a response explains about an acknowledged element."""
    own = next((each for each in answered if each.token == push.token), None)
    if own is None:
        if left is None:
            return None
        if push.token not in left:
            return "is lost"
        for token in left[: left.index(push.token)]:
            if push.end < pushed[token].start:
                return f"is behind {token}, which was pushed later"
    for pop in answered:
        if own is not None and pop.end >= own.start:
            continue
        if pop.token is not None and push.end < pushed[pop.token].start:
            return f"was skipped by: {pop}"
        # A blocking pop may time out in the line behind others, although the list has elements.
        if pop.token is None and not pop.is_blocking and push.end < pop.start:
            return f"was not found: {pop}"
    return None
