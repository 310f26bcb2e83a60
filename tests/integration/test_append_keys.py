"""Deduplication keys and partition keys of single records, through the client and an outbox."""

from dataclasses import replace

import pytest

from flo import (
    GroupMode,
    StreamAppendOptions,
    StreamGroupCreateOptions,
    StreamItem,
    StreamReadOptions,
    ValidationError,
)

_WAITING = StreamReadOptions(block_ms=20_000)


@pytest.fixture
async def client(flo_cluster):
    async with flo_cluster.client() as client:
        yield client


async def payloads(client, stream):
    return [each.payload for each in (await client.stream.read(stream)).records]


async def test_a_repeat_returns_the_first_records_id(client):
    once = StreamAppendOptions(dedup_key="order-7", headers={"type": "paid"})
    first, again = [await client.stream.append("once", each, once) for each in ("a", "b")]
    assert (again.id, first.repeated, again.repeated) == (first.id, False, True)
    items = [StreamItem("c", dedup_key=b"order-7"), "d", StreamItem("e", dedup_key="order-8")]
    ids = await client.stream.append_batch("once", items)
    assert [each.repeated for each in ids] == [True, False, False]
    records = (await client.stream.read("once")).records
    assert [(each.id, each.payload) for each in records] == [
        *zip(ids, (b"a", b"d", b"e"), strict=True)
    ]
    assert records[0].headers == {"type": "paid"}


async def test_each_record_of_a_batch_has_its_own_key(client):
    by_key = StreamGroupCreateOptions(mode=GroupMode.KEY_SHARED)
    await client.stream.group_create("keys", "group", by_key)
    items = [StreamItem("1", partition_key="ada"), "2", StreamItem("3", partition_key="ada")]
    await client.stream.append_batch("keys", items, StreamAppendOptions(partition_key="alan"))
    await client.stream.append("keys", "4", StreamAppendOptions(partition_key="alan"))
    records = (await client.stream.group_read("keys", "group", "me")).records
    ada, alan, *rest = [each.lane for each in records]
    assert ada != alan
    assert rest == [ada, alan]


async def test_an_outbox_skips_a_repeat_in_any_partition(client):
    streams = [f"posted-{number}" for number in range(4)] + ["posted-0.dlq"]
    for payload, key in (("a", "same"), ("b", "same"), ("c", "other")):
        async with client.kv.transaction("{order}") as txn:
            for stream in streams:
                txn.outbox.stream.append(stream, payload, StreamAppendOptions(dedup_key=key))
    for stream in streams:
        second = (await client.stream.read(stream, _WAITING)).records[0].id.next()
        await client.stream.read(stream, replace(_WAITING, start=second))
        assert await payloads(client, stream) == [b"a", b"c"]


async def test_mistakes_are_refused_before_anything_is_appended(client):
    with pytest.raises(ValidationError, match="dedup_key applies to one record"):
        await client.stream.append_batch("wrong", ["a", "b"], StreamAppendOptions(dedup_key="k"))
    for name in ("dedup_key", "partition_key"):
        with pytest.raises(ValidationError, match=f"{name} of 256 bytes"):
            await client.stream.append_batch("wrong", ["a", StreamItem("b", **{name: "k" * 256})])
    assert await payloads(client, "wrong") == []
