"""The end of a load on queues and streams: everything is drained, read, and judged."""

import asyncio
import json
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from bench.chaos.clocks import NodeClockOffsets
from bench.chaos.histories.deliveries import (
    NEVER_ANSWERED,
    Added,
    DeliveryCheckCounts,
    Returned,
    StoredRecord,
    Taken,
    judge_deliveries,
    judge_log,
    judge_reader,
)
from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.timing import CLOCKS_S, ONE_CLOCK, ClockAssumptions
from bench.chaos.loads.callers import LoadClient
from bench.chaos.loads.queue_accounts import DeliveryHistory, StreamTarget, clock_offset_s
from bench.chaos.loads.queue_load import QueueTraffic, StreamReader
from bench.chaos.waiting import eventually
from flo import FloClient


@asynccontextmanager
async def reading(client: FloClient, readers: Sequence[StreamReader]) -> AsyncGenerator[None]:
    """They follow while the body runs. An error in one of them is raised."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(reader.follow(client)) for reader in readers]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()


@dataclass
class FinalStreamContents:
    """A stream as it was read in the end, and what its readers had seen by then."""

    stream: str
    records: list[StoredRecord]
    read: list[tuple[StreamReader, list[StoredRecord]]]


async def collect(
    traffic: QueueTraffic, callers: Sequence[LoadClient]
) -> list[FinalStreamContents]:
    """Lets every client add once more, drains everything with the first, and reads the streams.

    The traffic has ended, its readers continue. Raises AssertionError when something does not come
    to its end.
    """
    async with asyncio.TaskGroup() as group:
        for account in traffic.accounts:
            group.create_task(_finish(account, callers))
    return [await _read(traffic, stream, callers[0]) for stream in traffic.streams]


async def _finish(account: DeliveryHistory, callers: Sequence[LoadClient]) -> None:
    for number, caller in enumerate(callers):

        async def has_added(number: int = number, caller: LoadClient = caller) -> bool:
            payload = f"last {len(account.history.added)}".encode()
            return await account.add(caller, [payload], number) is OpOutcome.OK

        await eventually(f"client {number} adds to {account.target.name}", has_added)
    await account.drain(callers[0])


async def _read(
    traffic: QueueTraffic, stream: StreamTarget, caller: LoadClient
) -> FinalStreamContents:
    readers = [reader for reader in traffic.readers if reader.stream == stream.name]
    first = await caller.insist(stream.read_all)
    for reader in readers:
        await reader.reach_end(first)
    read = [(reader, list(reader.seen)) for reader in readers]
    # What had no response may have been appended only now: then readers have not all of it.
    records = await caller.insist(lambda client: stream.read_all(client, first))
    return FinalStreamContents(stream.name, records, read)


def judge_traffic(
    traffic: QueueTraffic,
    logs: Sequence[FinalStreamContents] | None,
    timing: ClockAssumptions = ONE_CLOCK,
) -> dict[str, DeliveryCheckCounts]:
    """By target. Without what `collect` gives, what is missing says nothing. Raises Violation."""
    found: dict[str, DeliveryCheckCounts] = {}
    name = ""
    try:
        for account in traffic.accounts:
            name = account.target.name
            found[name] = judge_deliveries(account.history, timing, drained=logs is not None)
        for log in logs or ():
            name = log.stream
            judge_log(traffic.account_of(name).history.added, log.records)
            for reader, seen in log.read:
                judge_reader(seen, reader.own(log.records)[: len(seen)])
    except Violation as error:
        raise Violation(f"{name}: {error}") from None
    return found


def timing_of(
    accounts: Sequence[DeliveryHistory], clocks: NodeClockOffsets | None, *, is_local: bool
) -> ClockAssumptions:
    """Leaders on this machine have the judge's clock, unless somebody has set that meanwhile."""
    moved_s = max(abs(clock_offset_s() - each.clock_offset_s) for each in accounts)
    if clocks is not None and clocks.unsteady:
        timing = ClockAssumptions.with_jumps(clocks.unsteady, clocks.furthest_s)
    elif is_local:
        timing = ONE_CLOCK
    else:
        return ClockAssumptions.of_other_machines(
            offset for each in accounts for offset in each.history.clock_offsets()
        )
    if moved_s < CLOCKS_S / 2:
        return timing
    return replace(timing, slack_s=timing.slack_s + moved_s, has_own_clock=False)


def store(path: Path, accounts: Sequence[DeliveryHistory], timing: ClockAssumptions) -> None:
    """As JSON lines: first what is assumed of clocks, then each call and each delivery."""
    encode = json.JSONEncoder(separators=(",", ":"), default=_as_text).encode
    with path.open("w") as file:
        spans = [[since, _or_none(to)] for since, to in timing.unsteady]
        file.write(encode({"timing": {**asdict(timing), "unsteady": spans}}) + "\n")
        for account in accounts:
            history = account.history
            calls: list[Added | Taken | Returned]
            calls = [*history.added, *history.taken, *history.returned]
            for each in calls:
                row = {"target": account.target.name, "call": type(each).__name__.lower()}
                file.write(encode({**row, **each._asdict(), "end": _or_none(each.end)}) + "\n")


def _as_text(payload: bytes) -> str:
    return payload.decode("latin-1")


def _or_none(moment: float) -> float | None:
    """JSON has no infinity."""
    return None if moment == NEVER_ANSWERED else moment
