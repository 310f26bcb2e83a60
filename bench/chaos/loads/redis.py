"""Redis clients at every node: all types, blocking pops, MULTI and a script."""

import asyncio
import json
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from sys import intern

from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.redis_keys import KEYS, RedisCall, Tokens, check_keys
from bench.chaos.histories.redis_pops import PopCall, check_pops
from bench.chaos.histories.rows import row_of
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads.pacer import Pacer
from bench.chaos.loads.redis_link import Command, NoRetryRedisConnection, Reply
from bench.chaos.loads.tags import tags_of
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import eventually

HISTORY_FILE = "redis.jsonl"

_CALLS_PER_S = 180
_GENERATION_CALLS = 100
_KEPT = 32
"""So many generations wait for their last read, so that they meet later faults."""
_LASTING = 10
"""One of so many generations stays until the end of the run."""
_PATIENT_S, _HASTY_S = 8.0, 0.5
"""The first outlasts the node's own time-out, and so gets its error replies."""
_BLOCK_S = "0.2"
_JOBS = "jobs"
"""The list that is popped."""
_TOKEN_BYTES = 10
_SCRIPT = """
local replies = {}
for at, key in ipairs(KEYS) do
    local words = cjson.decode(ARGV[at])
    replies[at] = redis.call(words[1], key, unpack(words, 3))
end
return replies
"""
_READS = {
    "string": ("GET",),
    "list": ("LRANGE", "0", "-1"),
    "stream": ("XRANGE", "-", "+"),
    "hash": ("HGETALL",),
    "set": ("SMEMBERS",),
    "zset": ("ZRANGE", "0", "-1", "WITHSCORES"),
    _JOBS: ("LRANGE", "0", "-1"),
}


@dataclass
class RedisKeySetHistory:
    """One key of each type in one partition, and all calls on them. Short histories judge fast."""

    name: str
    calls: list[RedisCall] = field(default_factory=list[RedisCall])
    pushes: list[RedisCall] = field(default_factory=list[RedisCall])
    pops: list[PopCall] = field(default_factory=list[PopCall])
    left: Tokens | None = None
    """What the last read found in the list that is popped."""
    begun: int = 0
    ended: int = 0
    is_deleted: bool = False

    @property
    def may_have_keys(self) -> bool:
        """A write without a response may make a key again after its deletion."""
        calls: list[RedisCall | PopCall] = [*self.calls, *self.pushes, *self.pops]
        return not self.is_deleted or any(each.outcome is OpOutcome.UNKNOWN for each in calls)

    def key(self, kind: str) -> str:
        return f"{self.name}-{kind}"

    def read(self, kind: str) -> Command:
        name, *arguments = _READS[kind]
        return (name, self.key(kind), *arguments)

    def add(self, kind: str, token: str) -> Command:
        """A second run of any of these would show in the key or in the reply."""
        name, *arguments = {
            "string": ("APPEND", f"{token},"),
            "list": ("RPUSH", token),
            "stream": ("XADD", "*", "token", token),
            "hash": ("HINCRBY", token, "1"),
            "set": ("SADD", token),
            "zset": ("ZINCRBY", "1", token),
            _JOBS: ("RPUSH", token),
        }[kind]
        return (name, self.key(kind), *arguments)


_Step = Callable[[NoRetryRedisConnection, RedisKeySetHistory], Awaitable[None]]


class RedisLoad(Load):
    """It selects the namespace of the run, whose keys lie in all partitions, and no database."""

    name = "redis"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        self._tags = tags_of(scene.cluster, self.name)
        self._all: list[RedisKeySetHistory] = []
        self._present = [self._generation(tag) for tag in self._tags]
        self._former: deque[RedisKeySetHistory] = deque()
        self._tokens = count(1)
        self._acknowledged = 0
        self._pacer = Pacer(self.rng)
        scene.rounds.before_fault.append(self._pacer.rush)

    async def work(self) -> None:
        reach = self.scene.cluster.reach
        nodes = range(1, len(reach.entrances) + 1)
        writes: list[_Step] = [self._add, self._add, self._add, self._push, self._pop]
        # Readers never wait behind a write, so a deposed leader is still asked.
        roles = ((writes, _PATIENT_S), (writes, _HASTY_S), ([self._read], _HASTY_S))
        workers = [
            (NoRetryRedisConnection(reach, node, s), steps) for node in nodes for steps, s in roles
        ]
        closers = [
            NoRetryRedisConnection(reach, node, _PATIENT_S) for node in nodes for _ in range(3)
        ]
        pause_s = len(workers) / (_CALLS_PER_S * self.scene.pace)
        try:
            async with asyncio.TaskGroup() as group:
                for link, steps in workers:
                    group.create_task(self._call_on(link, steps, pause_s))
                group.create_task(self._close_former(closers))
            rest = deque(each for each in self._all if each.may_have_keys)
            async with asyncio.TaskGroup() as group:
                for link in closers:
                    group.create_task(self._close_all(link, rest))
        finally:
            for link in (*closers, *(link for link, _ in workers)):
                await link.close()

    async def more(self) -> None:
        enough = self._acknowledged + 3

        async def has_grown() -> bool:
            return self._acknowledged >= enough and not self._missing()

        await eventually("writes of Redis clients are acknowledged", has_grown)

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        with (self.scene.cluster.directory / HISTORY_FILE).open("w") as file:
            for each in self._all:
                rows = {
                    "calls": list(map(row_of, each.calls)),
                    "pushes": list(map(row_of, each.pushes)),
                    "pops": list(map(row_of, each.pops)),
                }
                file.write(json.dumps({"keys": each.name, **rows, "left": each.left}) + "\n")
        late = 0
        for each in self._all:
            late += check_keys(each.name, each.calls)
            check_pops(each.key(_JOBS), each.pushes, each.pops, each.left)
        return self._checks(late) if has_ended else []

    def _missing(self) -> set[str]:
        """The kinds of calls that the verdict speaks of, but that have not succeeded yet."""
        missing = {"MULTI", "script", "read", "pop"}
        for each in self._all:
            done = (call for call in each.calls if call.outcome is OpOutcome.OK)
            missing -= {call.form if call.token else "read" for call in done}
            missing -= {"pop" for pop in each.pops if pop.token}
            if not missing:
                break
        return missing

    def _checks(self, late: int) -> list[CheckResult]:
        calls = [call for each in self._all for call in each.calls]
        writes = Counter(each.outcome for each in calls if each.token)
        forms = Counter(each.form for each in calls if each.token and each.outcome is OpOutcome.OK)
        reads = sum(each.token is None for each in calls)
        pushed = sum(one.outcome is OpOutcome.OK for each in self._all for one in each.pushes)
        pops = [pop for each in self._all for pop in each.pops]
        taken = Counter(each.is_blocking for each in pops if each.token)
        if missing := self._missing():
            raise InconclusiveRun(
                f"these Redis operations never succeeded: {', '.join(sorted(missing))}"
            )
        keys = (
            f"{forms.total()} writes ({forms['MULTI']} by MULTI, {forms['script']} by scripts) "
            f"and {reads} reads in {len(self._tags)} partitions; {writes[OpOutcome.FAILED]} writes "
            f"not run; {writes[OpOutcome.UNKNOWN]} without a response, of which {late} took effect"
        )
        lists = (
            f"{pushed} pushed, {taken.total()} popped ({taken[True]} by BLPOP); "
            f"{sum(each.outcome is OpOutcome.UNKNOWN for each in pops)} pops without a response"
        )
        claim = "Each command, MULTI and script on six Redis types ran once, atomically."
        return [
            CheckResult(self.name, claim, keys),
            CheckResult(self.name, "Lists returned each element once, and in order.", lists),
        ]

    def _generation(self, tag: str) -> RedisKeySetHistory:
        self._all.append(RedisKeySetHistory(f"{tag}{len(self._all)}"))
        return self._all[-1]

    async def _call_on(
        self, link: NoRetryRedisConnection, steps: Sequence[_Step], pause_s: float
    ) -> None:
        while not self.scene.healed.is_set():
            at = self.rng.randrange(len(self._tags))
            generation = self._present[at]
            generation.begun += 1
            if generation.begun == _GENERATION_CALLS:
                self._present[at] = self._generation(self._tags[at])
                if len(self._all) % _LASTING:
                    self._former.append(generation)
            await self.rng.choice(steps)(link, generation)
            generation.ended += 1
            await self._pacer.pause(pause_s)

    async def _add(self, link: NoRetryRedisConnection, generation: RedisKeySetHistory) -> None:
        form = self.rng.choice(("command", "command", "MULTI", "script"))
        kinds = tuple(self.rng.sample(KEYS, 1 if form == "command" else 3))
        token = self._token()
        commands = [generation.add(kind, token) for kind in kinds]
        if form == "MULTI":
            commands = [("MULTI",), *commands, ("EXEC",)]
        elif form == "script":
            keys = map(generation.key, kinds)
            commands = [("EVAL", _SCRIPT, str(len(kinds)), *keys, *map(json.dumps, commands))]
        call = RedisCall(link.node, form, kinds, token, time.monotonic())
        generation.calls.append(call)
        reply = await self._send(link, call, commands)
        if call.outcome is OpOutcome.OK:
            call.counts = tuple(map(_count_in, kinds, [reply] if form == "command" else reply))
            self._acknowledged += 1

    async def _push(self, link: NoRetryRedisConnection, generation: RedisKeySetHistory) -> None:
        token = self._token()
        call = RedisCall(link.node, "command", (_JOBS,), token, time.monotonic())
        generation.pushes.append(call)
        await self._send(link, call, [generation.add(_JOBS, token)])

    async def _pop(self, link: NoRetryRedisConnection, generation: RedisKeySetHistory) -> None:
        pop = PopCall(link.node, self.rng.random() < 0.6, time.monotonic())
        generation.pops.append(pop)
        key = generation.key(_JOBS)
        command = ("BLPOP", key, _BLOCK_S) if pop.is_blocking else ("LPOP", key)
        reply = await self._send(link, pop, [command])
        pop.token = reply[1] if reply and pop.is_blocking else reply

    async def _read(self, link: NoRetryRedisConnection, generation: RedisKeySetHistory) -> None:
        kinds = self.rng.sample(KEYS, self.rng.choice((1, 1, 3)))
        await self._look(link, generation, tuple(kinds))

    async def _look(
        self, link: NoRetryRedisConnection, generation: RedisKeySetHistory, kinds: tuple[str, ...]
    ) -> None:
        """Reads keys at one moment."""
        commands, is_single = list(map(generation.read, kinds)), len(kinds) == 1
        call = RedisCall(
            link.node, "command" if is_single else "MULTI", kinds, None, time.monotonic()
        )
        sent = commands if is_single else [("MULTI",), *commands, ("EXEC",)]
        reply = await self._send(link, call, sent)
        if call.outcome is OpOutcome.OK:
            found = dict(zip(kinds, [reply] if is_single else reply, strict=True))
            if _JOBS in found:
                generation.left = tuple(found.pop(_JOBS))
            call.keys, call.found = tuple(found), tuple(map(_tokens_in, found, found.values()))
            generation.calls.append(call)

    async def _send(
        self, link: NoRetryRedisConnection, call: RedisCall | PopCall, commands: Sequence[Command]
    ) -> Reply:
        call.outcome, reply = await link.call(commands)
        if call.outcome is not OpOutcome.UNKNOWN:
            call.end = time.monotonic()
        start = None if isinstance(call, PopCall) and call.is_blocking else call.start
        self.scene.meter.note(self.name, start, is_ok=call.outcome is OpOutcome.OK)
        return reply

    def _token(self) -> str:
        return intern(str(next(self._tokens)).zfill(_TOKEN_BYTES - 1))

    async def _close_former(self, links: Sequence[NoRetryRedisConnection]) -> None:
        """Keeps the data small, as it is in every snapshot that a fault causes."""
        former = self._former
        while not self.scene.healed.is_set():
            is_due = len(former) > _KEPT and former[0].ended == former[0].begun
            if is_due and await self._close(self.rng.choice(links), former[0]):
                former.popleft().is_deleted = True
            else:
                await asyncio.sleep(0.1)

    async def _close_all(
        self, link: NoRetryRedisConnection, generations: deque[RedisKeySetHistory]
    ) -> None:
        while generations:
            closing = partial(self._close, link, generations.popleft())
            await eventually(f"node {link.node} reads and deletes Redis keys", closing)

    async def _close(self, link: NoRetryRedisConnection, generation: RedisKeySetHistory) -> bool:
        """Reads all keys a last time, and deletes them; False if it has to be called again."""
        if generation.left is None:
            await self._look(link, generation, tuple(_READS))
        if generation.left is None:
            return False
        outcome, _ = await link.call([("DEL", *map(generation.key, _READS))])
        return outcome is OpOutcome.OK


def _count_in(kind: str, reply: Reply) -> int:
    """What `RedisCall.counts` has of the reply to `RedisKeySetHistory.add`."""
    if kind == "stream":
        return 1
    return int(reply) // _TOKEN_BYTES if kind == "string" else int(reply)


def _tokens_in(kind: str, reply: Reply) -> Tokens:
    """What was counted up more than once is there twice."""
    if kind == "string":
        reply = reply.removesuffix(",").split(",") if reply else ()
    elif kind == "stream":
        reply = [fields[1] for _, fields in reply]
    elif kind in ("hash", "zset"):
        pairs = zip(reply[::2], reply[1::2], strict=True)
        reply = [token for token, times in pairs for _ in range(1 if times == "1" else 2)]
    return tuple(map(intern, reply))
