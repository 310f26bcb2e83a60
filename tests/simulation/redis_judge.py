"""Replays the journal of a Redis database on a model, and compares every reply with it."""

from collections import Counter, defaultdict

from bench.chaos.histories.operations import OpOutcome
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
    assert set(tokens) <= set(writes), "a script that exceeded a limit has changed something"
    model = _Model()
    for token, call in writes.items():
        is_applied = token in tokens
        if call.replies:
            assert is_applied or call.end > last.start, f"acknowledged write {token} is lost"
        elif call.is_put_off:
            assert not is_applied, f"write {token} was put off, yet applied"
            model.met["put off"] += 1
        elif call.outcome is OpOutcome.UNKNOWN:
            model.met["unknown, applied" if is_applied else "unknown, not applied"] += 1
        else:
            assert not is_applied, f"write {token} was refused, yet applied"
            model.met["not run" if call.outcome is OpOutcome.FAILED else "aborted"] += 1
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
        self._expiring: dict[str, RedisCall] = {}
        self._members: set[str] = set()
        self._member_count = 0
        self._items: list[str | None] = []
        """None for a member that a script without a reply has drawn; `_members` still has it."""

    def check(self, call: RedisCall) -> None:
        assert not call.also, f"{call.commands} got two answers"
        for key, value in call.premise.items():
            assert self._strings[key] == value, f"a transaction ran although {key} had changed"
        self.met["watched"] += bool(call.premise)
        replies = [text_of(each) for each in call.replies] or [None] * len(call.commands)
        for command, reply in zip(call.commands, replies, strict=True):
            name, *arguments = command.split()
            if arguments[:1] in (["brief"], ["short"]):
                if name in ("SET", "GET", "LPOP", "LINDEX"):
                    self._check_expiry(arguments[0], call, reply)
            elif name == "EVAL":
                self._check_script(reply, *arguments)
            elif name in ("SMEMBERS", "LRANGE", "LPOP"):
                self._check_drawn(name, reply)
            elif name != "WATCH":
                expected = self._apply(name, *arguments)
                is_id = name == "XADD"
                assert is_id or reply in (None, expected), f"{command}: {reply!r}, not {expected!r}"
            self.met[name] += 1

    def _check_expiry(self, key: str, call: RedisCall, reply: str | None) -> None:
        put = self._expiring.get(key)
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
            self._expiring[key] = call

    def _check_script(self, reply: str | None, name: str, _keys: str, token: str = "") -> None:
        if name == "excess":
            assert reply is None or reply.startswith("ERR script"), reply
            self.met["script ended"] += 1
            return
        self._apply("APPEND", "journal", token)
        self._apply("INCR", "count")
        if not self._member_count:
            assert not reply, f"a script drew {reply} from an empty set"
            return
        assert reply is None or reply in self._members, f"a script drew {reply!r}"
        self._members.discard(reply)
        self._member_count -= 1
        self._items.append(reply)
        self.met["drawn"] += 1

    def _check_drawn(self, name: str, reply: str | None) -> None:
        """The replicas must have drawn what the script has seen at the leader."""
        items = self._items
        if name == "LPOP":
            items, self._items = items[:1], items[1:]
        if reply is None:
            return
        got = reply.split()
        if name == "SMEMBERS":
            assert len(got) == self._member_count, f"{got} are not {self._member_count} members"
            assert self._members.issuperset(got), f"a script drew another member than one of {got}"
        else:
            known = [seen if item is None else item for item, seen in zip(items, got, strict=False)]
            assert (len(got), got) == (len(items), known), f"a script drew {items}, not {got}"

    def _apply(self, name: str, key: str = "", *arguments: str) -> str:
        strings = self._strings
        match name:
            case "APPEND":
                strings[key] += arguments[0]
                return str(len(strings[key]))
            case "SET":
                strings[key] = arguments[0]
                return "OK"
            case "INCR" | "HINCRBY":
                strings[key] = str(int(strings[key] or 0) + 1)
            case "ZADD":
                self._jobs = sorted([*self._jobs, (arguments[0], arguments[1])])
                return "1"
            case "ZPOPMIN":
                return " ".join(reversed(self._jobs.pop(0))) if self._jobs else ""
            case "ZRANGE":
                return " ".join(member for _, member in self._jobs)
            case "SADD":
                self._members.update(arguments)
                self._member_count += len(arguments)
                return str(len(arguments))
            case "XADD":
                strings[key] = str(min(3, int(strings[key] or 0) + 1))
            case "XLEN":
                return strings[key] or "0"
            case "FLUSHDB":
                strings.clear()
                self._jobs, self._expiring, self._items = [], {}, []
                self._members, self._member_count = set(), 0
                return "OK"
        return strings[key]
