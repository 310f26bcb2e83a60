"""Clients of numbered Redis databases. Like the RESP handler, they send each request once, without
a session of their own.

Each write appends a unique token to the key `journal`, and each read gets that key. So the final
journal shows which writes were applied in which order, and what each request must have seen.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from io import BytesIO
from typing import TYPE_CHECKING

from flo.wire.messages import redis as wire
from flo.wire.routing import partition_of
from flo.wire.shapes import pack
from flo.wire.status import Reason, Refusal
from tests.resp.connection import Reply, read_reply, words
from tests.simulation.accounts import Account, AccountCall, AccountClient

if TYPE_CHECKING:
    from flo.wire.messages.core import CallContext
    from tests.simulation.world import World

TTL_MS = 300
_READ = (
    *("GET journal", "GET left", "GET right", "GET count", "GET brief", "ZRANGE jobs 0 -1"),
    *("HGET fields n", "SMEMBERS members", "LRANGE items 0 -1", "XLEN records", "LINDEX short 0"),
)
_SCRIPTS = {
    # It writes what it has read: on any other state than the latest, tokens or counts get lost.
    b"step": b"""local r=redis.call
r('SET','journal',(r('GET','journal') or '')..ARGV[1])
r('SET','count',(r('GET','count') or 0)+1)
local m=r('SPOP','members') if m then r('RPUSH','items',m) end
return m""",
    b"excess": b"redis.call('APPEND','journal','never,') return string.rep('x',2^30)",
    b"push": b"return redis.call('RPUSH',KEYS[1],ARGV[1])",
}


@dataclass(eq=False)
class RedisCall(AccountCall):
    commands: tuple[str, ...] = ()
    token: str = ""
    premise: dict[str, str] = field(default_factory=dict[str, str])
    """The watched keys with the values that the client has read."""

    @property
    def replies(self) -> list[Reply]:
        if not isinstance(self.said, wire.RedisReplies):
            return []
        return [read_reply(BytesIO(each)) for each in self.said.replies if each]

    @property
    def is_put_off(self) -> bool:
        return self.said == wire.RedisReplies(())


def database(world: World, number: int) -> Account:
    account = Account(world, wire.DATABASES[number])
    account.partition = partition_of(account.name, wire.TAG, world.founding.partition_count)
    return account


def text_of(reply: Reply) -> str:
    """Null is empty, and the elements of an array are joined by spaces."""
    if reply.kind == b"*":
        return " ".join(map(text_of, reply.items))
    return "" if reply.raw == b"$-1\r\n" else reply.text.decode()


class RedisClient(AccountClient):
    accepted = AccountClient.accepted | {Reason.UNKNOWN_OP}
    """A partition may still be below the level of Redis commands."""
    pace = 0.2
    _last_read: RedisCall | None = None

    def next_call(self) -> RedisCall:
        rng, token = self.rng, f"{self.account.new_number()},"
        read, self._last_read = self._last_read, None
        if read is not None and read.replies and rng.random() < 0.6:
            return self._check_and_set(read, token)
        if rng.random() < 0.5:
            self._last_read = self.read()
            return self._last_read
        if rng.random() < 0.25:
            return self.write((f"EVAL step 0 {token}",), token)
        adding = (f"ZADD jobs {rng.randrange(5)} {token}",)
        commands = rng.choice(
            (
                *(("INCR count",), adding, adding, ("ZPOPMIN jobs",), ("LPOP items",)),
                *[(f"SET brief {token} PX {TTL_MS} GET",)] * 2,
                *[(f"SADD members {token} {token}2", "HINCRBY fields n 1")] * 2,
                (f"XADD records MAXLEN 3 * token {token}",),
                ("LPOP short", f"RPUSH short {token}", f"PEXPIRE short {TTL_MS}"),
                ("EVAL excess 0",),
            )
        )
        return self.write((f"APPEND journal {token}", *commands), token)

    def read(self) -> RedisCall:
        commands = (*_READ, "WATCH journal left right")
        account, flags = self.account, wire.TAGGED | wire.ATOMIC
        body = wire.RedisRead(account.name, account.partition, flags, self.packed(commands))
        return self.record(RedisCall(body, is_write=False, commands=commands))

    def _check_and_set(self, read: RedisCall, token: str) -> RedisCall:
        """Moves a unit between two keys, or deletes all but the journal."""
        journal, left, right = map(text_of, read.replies[:3])
        versions = map(int, read.replies[-1].texts)
        watched = tuple(zip(words("journal left right"), versions, strict=True))
        if self.rng.random() < 0.2:
            call = self.write(("FLUSHDB", f"APPEND journal {journal}{token}"), token, watched[:1])
            call.premise = {"journal": journal}
        else:
            transfer = (f"SET left {int(left or 0) - 1}", f"SET right {int(right or 0) + 1}")
            noting = self.rng.choice((f"APPEND journal {token}", f"EVAL step 0 {token}"))
            call = self.write((noting, *transfer), token, watched[1:])
            call.premise = {"left": left, "right": right}
        return call

    def write(self, commands: tuple[str, ...], token: str, watched: wire.Watched = ()) -> RedisCall:
        account = self.account
        flags = wire.TAGGED | (wire.ATOMIC if watched else 0)
        flags |= wire.SCRIPTED * any(each.startswith("EVAL") for each in commands)
        body = wire.RedisWrite(
            account.name, account.partition, flags, self.packed(commands), watched
        )
        return self.record(RedisCall(body, commands=commands, token=token))

    def record(self, call: RedisCall) -> RedisCall:
        call.start = self.account.now()
        self.account.calls.append(call)
        return call

    def context_of(self, call: AccountCall) -> CallContext | None:
        return None

    def is_answer(self, call: AccountCall, refusal: Refusal) -> bool:
        is_watching = isinstance(call.body, wire.RedisWrite) and bool(call.body.watched)
        return is_watching and refusal.reason is Reason.CAS_MISMATCH

    @staticmethod
    def packed(commands: tuple[str, ...]) -> bytes:
        """The names of scripts are replaced by their texts."""
        split = [words(each) for each in commands]
        return pack([(it[0], _SCRIPTS[it[1]], *it[2:]) if it[0] == b"EVAL" else it for it in split])
