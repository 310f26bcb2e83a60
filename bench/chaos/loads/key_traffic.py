"""Clients that write and read a few keys at a time, and record each call."""

import asyncio
import itertools
import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random

from bench.chaos.histories.operations import (
    HistoryRecorder,
    Operation,
    OpKind,
    OpOutcome,
    OpResponse,
    counter_bytes,
)
from bench.chaos.loads.callers import LoadClient
from bench.chaos.loads.pacer import Pacer
from bench.chaos.waiting import eventually
from flo import Condition, ConflictError, FloClient, PutOptions

GENERATION_S = 10.0
"""How long a key is written before another takes its place: short histories are judged fast."""
UNKNOWN_MAX = 4
"""So many writes without a response retire a key early, as each multiplies the orders to try."""
_CALLS_PER_S = 150
"""At the full pace."""
_PATIENT_WORKERS = 3
_OLD_READS = 0.05
_READ_MS = 500
"""A reader that waits for long at one node would miss the moment at which that node is wrong."""
_LARGE, _LARGE_BYTES_MAX = 0.1, 24_000
"""A few large values fill the log, so that snapshots are taken and sent."""
_READING_BACK = 16
"""Calls at a time."""

_G, _P, _C, _A, _D, _I = (
    OpKind.GET,
    OpKind.PUT,
    OpKind.CAS,
    OpKind.PUT_IF_ABSENT,
    OpKind.DELETE,
    OpKind.INCR,
)
_MIX = {
    "register": (*[_G] * 4, *[_P] * 5, *[_C] * 4, *[_A] * 2, _D),
    "counter": (*[_I] * 5, _G),
    "mixed": (*[_I] * 4, *[_G] * 2, _D),
}
_KEYS = (*["register"] * 5, *["counter"] * 4, "mixed")
_IN_RUSH = 0.7
"""The share of increments before a fault: of all writes, they best show a second execution."""


class KeyTraffic:
    """Workers that make all kinds of calls, and at each single node one that only reads.

    A worker at a node that was cut off soon waits for a write; the reader continues asking there.
    """

    def __init__(self, rng: Random, pace: float) -> None:
        self.pacer = Pacer(rng)
        self.writes = 0
        """That have succeeded."""
        self.single_reads = 0
        """That have succeeded at a client which reaches one node alone."""
        self._rng = rng
        self._pace = pace
        self._names = itertools.count(1)
        self._values = itertools.count(1)
        self._is_closing = False
        self._all_keys: list[str] = []
        self._keys = list(map(self._new_key, _KEYS))
        self._renewed = time.monotonic()
        self._unknown: Counter[str] = Counter()
        self._untried = list(OpKind)
        """Also a short run has each kind of call."""

    async def run(self, callers: Sequence[LoadClient], recorder: HistoryRecorder) -> None:
        """Until `close`; `callers` as `open_callers` gives them. Raises what no fault explains."""
        patient, _, *singles = callers
        workers = [*[patient] * _PATIENT_WORKERS, *singles, *singles]
        pause_s = (len(workers) + len(singles)) / (_CALLS_PER_S * self._pace)
        async with asyncio.TaskGroup() as group:
            for caller in workers:
                group.create_task(self._work(_Client(caller, recorder, self._names), pause_s))
            for caller in singles:
                reader = _Client(caller, recorder, self._names, _READ_MS)
                group.create_task(self._read(reader, pause_s))

    def close(self) -> None:
        self._is_closing = True
        self.pacer.rush(math.inf)

    async def read_back(self, callers: Sequence[LoadClient], recorder: HistoryRecorder) -> None:
        """After `run`: every client writes and reads, and every key is read once more."""
        patient, _, *singles = callers
        for caller in (patient, *singles):
            client, key = _Client(caller, recorder, self._names), self._new_key("last")
            await client.insist(_P, key, b"the end")
            await client.insist(_G, key)
        keys = iter(self._all_keys)

        async def read(client: _Client) -> None:
            for key in keys:
                await client.insist(_G, key)

        async with asyncio.TaskGroup() as group:
            for caller in itertools.islice(itertools.cycle((patient, *singles)), _READING_BACK):
                group.create_task(read(_Client(caller, recorder, self._names)))

    async def _work(self, client: "_Client", pause_s: float) -> None:
        versions: dict[str, int] = {}
        while not self._is_closing:
            kind, key = self._choose()
            number = versions.get(key, 0) if kind is _C else int(kind is _I)
            value = self._new_value() if kind in (_P, _C, _A) else b""
            ended = await client.call(kind, key, value, number)
            if ended.answer is not None and ended.answer.version:
                versions[key] = ended.answer.version
            self.writes += ended.outcome is OpOutcome.OK and kind is not _G
            if ended.outcome is OpOutcome.UNKNOWN:
                self._note_unknown(key)
            await self.pacer.pause(pause_s)

    async def _read(self, client: "_Client", pause_s: float) -> None:
        while not self._is_closing:
            ended = await client.call(_G, self._rng.choice(self._keys))
            self.single_reads += ended.outcome is OpOutcome.OK
            await self.pacer.pause(pause_s)

    def _choose(self) -> tuple[OpKind, str]:
        rng = self._rng
        if time.monotonic() > self._renewed + GENERATION_S:
            self._keys, self._renewed = list(map(self._new_key, _KEYS)), time.monotonic()
        if self._untried:
            kind = self._untried.pop()
            return kind, self._keys[-1 if kind is _I else 0]
        if self.pacer.is_rushing and rng.random() < _IN_RUSH:
            return _I, rng.choice([key for key in self._keys if key.startswith("counter")])
        if rng.random() < _OLD_READS:
            return _G, rng.choice(self._all_keys)
        key = rng.choice(self._keys)
        return rng.choice(_MIX[key.partition("-")[0]]), key

    def _note_unknown(self, key: str) -> None:
        self._unknown[key] += 1
        if self._unknown[key] >= UNKNOWN_MAX and key in self._keys:
            self._keys[self._keys.index(key)] = self._new_key(key.partition("-")[0])

    def _new_key(self, what: str) -> str:
        self._all_keys.append(f"{what}-{len(self._all_keys)}")
        return self._all_keys[-1]

    def _new_value(self) -> bytes:
        padding = self._rng.randrange(_LARGE_BYTES_MAX) if self._rng.random() < _LARGE else 0
        return b"value %d +%d" % (next(self._values), padding)


class _Client:
    """One sequence of calls. After one without a response, it continues under another number."""

    def __init__(
        self,
        caller: LoadClient,
        recorder: HistoryRecorder,
        names: Iterator[int],
        read_ms: int | None = None,
    ) -> None:
        self._caller = caller
        self._recorder = recorder
        self._names = names
        self._name = next(names)
        self._read_ms = read_ms

    async def call(self, kind: OpKind, key: str, value: bytes = b"", number: int = 0) -> Operation:
        begun = self._recorder.begin(self._name, kind, key, value=value, number=number)
        call = await self._caller.ended(_ask(self._caller.client, begun, self._read_ms))
        outcome = call.outcome
        if outcome is OpOutcome.UNKNOWN and kind is _G:
            outcome = OpOutcome.FAILED
        elif outcome is OpOutcome.UNKNOWN:
            self._name = next(self._names)
        return self._recorder.end(begun, outcome, call.answer)

    async def insist(self, kind: OpKind, key: str, value: bytes = b"") -> None:
        async def is_answered() -> bool:
            return (await self.call(kind, key, value)).outcome is OpOutcome.OK

        await eventually(f"a {kind} of {key} gets a response after the last fault", is_answered)


def padded(value: bytes) -> bytes:
    """What is stored for a value of the history: `b"value 7 +3"` gets three more bytes."""
    _, plus, padding = value.partition(b" +")
    return value + b"." * int(padding) if plus else value


def unpadded(stored: bytes) -> bytes:
    """The reverse. A value with too much or too little padding matches no write."""
    if not stored.startswith(b"value "):
        return stored
    value = stored.rstrip(b".")
    is_whole = value.partition(b" +")[2] == b"%d" % (len(stored) - len(value))
    return value if is_whole else b"damaged " + stored


async def _ask(client: FloClient, call: Operation, read_ms: int | None) -> OpResponse:
    """The response to one call. Raises FloError; a condition that does not hold is a response."""
    key, kv = call.key, client.kv
    if call.kind is OpKind.GET:
        found = await kv.get(key, timeout_ms=read_ms)
        if found is None:
            return OpResponse()
        return OpResponse(version=found.version, value=unpadded(found.value))
    if call.kind is OpKind.DELETE:
        return OpResponse(happened=await kv.delete(key))
    if call.kind is OpKind.INCR:
        counted = await kv.incr(key)
        return OpResponse(version=counted.version, value=counter_bytes(counted.value))
    options = PutOptions()
    if call.kind is OpKind.PUT_IF_ABSENT:
        options = PutOptions(condition=Condition.IF_ABSENT)
    elif call.kind is OpKind.CAS:
        options = PutOptions(cas_version=call.number)
    try:
        stored = await kv.put(key, padded(call.value), options)
    except ConflictError:
        return OpResponse(happened=False)
    return OpResponse(version=stored.version)
