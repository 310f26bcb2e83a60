"""Reads of a stream's last records, and appends that require its last id."""

import asyncio
from itertools import product

import pytest

from flo import ConflictError, FloClient, StreamID, ValidationError


@pytest.fixture
async def client(flo_cluster, flo_namespace):
    async with FloClient(flo_cluster.endpoints, namespace=flo_namespace) as client:
        yield client


@pytest.mark.parametrize("partitions", [1, 3])
async def test_last_is_the_end_of_a_plain_read(client, partitions):
    stream = client.stream
    assert (await stream.read("s", last=1)).records == []
    await stream.create("s", partitions=partitions)
    ids = [(await stream.append("s", n, partition=n % partitions)).id for n in range(12)]
    await stream.trim("s", max_len=9)
    for start, end, partition in product((None, ids[5]), (None, ids[1], ids[9]), (None, 0, 2)):
        where = {"start": start, "end": end, "partition": partition}
        whole = (await stream.read("s", **where)).records
        for last in (2, 20):
            assert (await stream.read("s", last=last, **where)).records == whole[-last:]


async def test_large_records_are_complete_and_follow_continues(client):
    ids = await client.stream.append_batch("s", [bytes(400_000)] * 4)
    records = client.stream.follow("s", last=3)
    assert [(await anext(records)).id for _ in range(3)] == ids[1:]
    await client.stream.append("s", "new")
    assert (await anext(records)).text() == "new"
    await records.aclose()


async def test_one_of_concurrent_conditional_batches_is_appended(client):
    stream, last_id = client.stream, StreamID()
    for count in (2, 4):
        appends = [stream.append_batch("s", [n, n], expected_last_id=last_id) for n in range(8)]
        results = await asyncio.gather(*appends, return_exceptions=True)
        ((_, last_id),) = [each for each in results if not isinstance(each, ConflictError)]
        assert (await stream.info("s")).count == count
    with pytest.raises(ConflictError, match=f"is 0-0, not {last_id}"):
        await stream.append("missing", 1, expected_last_id=last_id)
    await stream.trim("s", before=last_id.next())
    assert (await stream.append("s", 1, expected_last_id=StreamID())).id > last_id


async def test_what_cannot_be_kept_is_refused(client):
    for more in ({"tail": True}, {"count": 1}, {"block": 1}, {"last": 0}):
        with pytest.raises(ValidationError, match="last"):
            await client.stream.read("s", **{"last": 1} | more)
    for items in ([], [1] * 1001):
        with pytest.raises(ValidationError, match="is atomic"):
            await client.stream.append_batch("s", items, expected_last_id=StreamID())
    async with client.kv.transaction("k") as txn:
        with pytest.raises(ValidationError, match="cannot have expected_last_id"):
            txn.outbox.stream.append("s", 1, expected_last_id=StreamID())
