"""Clients that push unique tokens and wait for them with blocking commands, and their judge.

They have a database of their own. A blocking command is alone in its request, so no journal orders
it; the judge accounts for each token instead.
"""

from __future__ import annotations

from collections import Counter
from itertools import permutations
from typing import TYPE_CHECKING

from bench.chaos.histories.operations import OpOutcome
from flo.wire.messages import redis as wire
from tests.simulation.redis_clients import RedisCall, RedisClient, text_of

if TYPE_CHECKING:
    from tests.simulation.accounts import Account

_PUSHES = {
    "a": "RPUSH a {}",
    "b": "EVAL push 1 b {}",
    "z": "ZADD z 0 {}",
    "s": "XADD s * token {}",
}
_POPS = {
    "BLPOP a b 1": "ab",
    "BLPOP b 1": "b",
    "BLMOVE a moved LEFT RIGHT 1": "a",
    "BZPOPMIN z 1": "z",
    "XREADGROUP GROUP g c COUNT 1 BLOCK 1 NOACK STREAMS s >": "s",
}
"""With the keys that they take from."""
_CREATE = "XGROUP CREATE s g 0 MKSTREAM"
_LEFT = (
    *("LRANGE a 0 -1", "LRANGE b 0 -1", "ZRANGE z 0 -1", "LRANGE moved 0 -1"),
    *(_CREATE, "XREADGROUP GROUP g last STREAMS s >", "XREADGROUP GROUP g last STREAMS s 0"),
)
_WAITS_MS = (100, 600, 3_000)


class FeedClient(RedisClient):
    is_producer = False

    def next_call(self) -> RedisCall:
        if self.is_producer:
            key = self.rng.choice(list(_PUSHES))
            token = f"#{key}{self.account.new_number()}"
            return self.write((_PUSHES[key].format(token), *[_CREATE] * (key == "s")), token)
        command, account = self.rng.choice(list(_POPS)), self.account
        wait_ms = self.rng.choice(_WAITS_MS)
        body = wire.RedisBlockingPop(
            account.name, account.partition, wire.TAGGED, self.packed((command,)), wait_ms
        )
        return self.record(RedisCall(body, commands=(command,)))

    def read(self) -> RedisCall:
        """Gets all that is left, also when it is repeated."""
        return self.write(_LEFT, "")


def judge_feed(account: Account, last: RedisCall) -> Counter[str]:
    calls = [each for each in account.calls if isinstance(each, RedisCall)]
    pushes = {each.token: each for each in calls if each.token}
    pops = [each for each in calls if isinstance(each.body, wire.RedisBlockingPop)]
    met: Counter[str] = Counter()
    taken: dict[str, RedisCall] = {}
    for pop in pops:
        assert not pop.also, f"{pop.commands} got two answers"
        for token in _tokens(pop):
            assert token not in taken, f"{token} was popped twice"
            taken[token] = pop
            met[pop.commands[0].split()[0]] += 1
            met["woken"] += pushes[token].start > pop.start
        met["timed out"] += pop.outcome is OpOutcome.OK and not pop.replies
    moved = set(text_of(last.replies[3]).split())
    assert {token for token, pop in taken.items() if "BLMOVE" in pop.commands[0]} <= moved
    left = set(_tokens(last))
    doubled = [each for each in (left - moved) & set(taken) if taken[each].end < last.start]
    assert not doubled, f"{doubled} were popped, and are still there"
    for token in left | set(taken):
        assert pushes[token].outcome is not OpOutcome.FAILED, f"{token} was refused, yet pushed"
    _check_losses(pushes, pops, left | set(taken), last)
    _check_order(pushes, taken)
    return met


def _tokens(call: RedisCall) -> list[str]:
    words = [word for reply in call.replies for word in text_of(reply).split()]
    return [word for word in words if word.startswith("#")]


def _check_losses(
    pushes: dict[str, RedisCall], pops: list[RedisCall], seen: set[str], last: RedisCall
) -> None:
    """Only a pop without a response explains a missing token, and only one."""
    stored = {token for token, push in pushes.items() if push.replies and push.end < last.start}
    silent = [_POPS[pop.commands[0]] for pop in pops if pop.outcome is OpOutcome.UNKNOWN]
    for keys in ("ab", "z", "s"):
        missing = sorted(token for token in stored - seen if token[1] in keys)
        assert len(missing) <= sum(each[0] in keys for each in silent), f"{missing} are lost"


def _check_order(pushes: dict[str, RedisCall], taken: dict[str, RedisCall]) -> None:
    for first, second in permutations(taken, 2):
        if first[1] == second[1] != "z" and pushes[first].end < pushes[second].start:
            assert taken[first].start < taken[second].end, f"{second} overtook {first}"
