"""Replays the journal of a Redis database on a model, and compares every reply with it."""

from collections import Counter, defaultdict

from tests.histories.operations import Outcome
from tests.simulation.accounts import Account
from tests.simulation.redis_clients import TTL_MS, RedisCall, text_of

_MARGIN_MS = 2
"""For the ticks that an account adds to timestamps."""


def judge_database(account: Account, last: RedisCall) -> Counter[str]:
    """Counts the cases that it met. `last` is a read after all faults."""
    calls = [each for each in account.calls if isinstance(each, RedisCall)]
    tokens = [f"{each}," for each in text_of(last.replies[0]).split(",")[:-1]]
    assert len(set(tokens)) == len(tokens), "a write was applied twice"
    writes = {each.token: each for each in calls if each.is_write}
    model = _Model()
    for token, call in writes.items():
        is_applied = token in tokens
        if call.replies:
            assert is_applied or call.end > last.start, f"acknowledged write {token} is lost"
        elif call.outcome is Outcome.UNKNOWN:
            model.met["unknown, applied" if is_applied else "unknown, not applied"] += 1
        else:
            assert not is_applied, f"write {token} was refused, yet applied"
            model.met["not run" if call.outcome is Outcome.FAILED else "aborted"] += 1
    reads: defaultdict[str, list[RedisCall]] = defaultdict(list)
    for call in calls:
        if call.replies and not call.is_write and call.end <= last.end:
            reads[text_of(call.replies[0])].append(call)
    journal, order = "", reads.pop("", [])
    for token in tokens:
        journal += token
        order += [writes[token], *reads.pop(journal, [])]
    assert not reads, f"reads saw writes that are lost: {list(reads)}"
    latest_start = 0.0
    for call in order:
        assert call.end > latest_start, f"a stale request did not see {call.commands}"
        latest_start = max(latest_start, call.start)
        model.check(call)
    return model.met


class _Model:
    def __init__(self) -> None:
        self.met: Counter[str] = Counter()
        self._strings: defaultdict[str, str] = defaultdict(str)
        self._jobs: list[tuple[str, str]] = []
        self._expiring: RedisCall | None = None

    def check(self, call: RedisCall) -> None:
        assert not call.also, f"{call.commands} got two answers"
        for key, value in call.premise.items():
            assert self._strings[key] == value, f"a transaction ran although {key} had changed"
        self.met["watched"] += bool(call.premise)
        replies = [text_of(each) for each in call.replies] or [None] * len(call.commands)
        for command, reply in zip(call.commands, replies, strict=True):
            name, *arguments = command.split()
            if arguments[:1] == ["brief"]:
                self._check_expiry(call, reply)
            elif name != "WATCH":
                expected = self._apply(name, *arguments)
                assert reply in (None, expected), f"{command}: {reply!r}, not {expected!r}"
            self.met[name] += 1

    def _check_expiry(self, call: RedisCall, reply: str | None) -> None:
        put = self._expiring
        if reply:
            assert put is not None, f"{reply} outlived a flush"
            assert reply == put.token, f"{reply} was replaced by {put.token}"
            assert (call.start - put.end) * 1000 < TTL_MS + _MARGIN_MS, "a key expired late"
            self.met["not yet expired"] += 1
        elif reply == "" and put is not None and call.is_write:
            # A read goes by the leader's clock, which may be ahead of all timestamps.
            assert (call.end - put.start) * 1000 > TTL_MS - _MARGIN_MS, "a key expired early"
            self.met["expired"] += 1
        if call.is_write:
            self._expiring = call

    def _apply(self, name: str, key: str = "", *arguments: str) -> str:
        strings = self._strings
        match name:
            case "APPEND":
                strings[key] += arguments[0]
                return str(len(strings[key]))
            case "SET":
                strings[key] = arguments[0]
                return "OK"
            case "INCR":
                strings[key] = str(int(strings[key] or 0) + 1)
            case "ZADD":
                self._jobs = sorted([*self._jobs, (arguments[0], arguments[1])])
                return "1"
            case "ZPOPMIN":
                return " ".join(reversed(self._jobs.pop(0))) if self._jobs else ""
            case "ZRANGE":
                return " ".join(member for _, member in self._jobs)
            case "FLUSHDB":
                strings.clear()
                self._jobs, self._expiring = [], None
                return "OK"
        return strings[key]
