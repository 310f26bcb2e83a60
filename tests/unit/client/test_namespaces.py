"""`client.namespaces`, and counters in the results of reads."""

import pytest

from flo import (
    BadRequestError,
    NamespaceConfigureOptions,
    NamespaceInfo,
    NamespaceListOptions,
    Reason,
    UnavailableError,
    ValidationError,
)
from flo.wire.messages import core as wire
from flo.wire.messages.kv import NamespaceEntry, NamespaceList, NamespacePage, NamespaceSet
from flo.wire.status import Ran, Refusal
from tests.unit.client.fake_node import Action
from tests.unit.client.scripted import scripted

SMALL = NamespaceConfigureOptions(history_bytes=1000)


async def test_a_setting_goes_to_every_partition() -> None:
    async with scripted() as there:
        there.answers[NamespaceSet] = wire.Done()
        await there.client.namespaces.configure("shop", SMALL)
        sent = there.bodies(NamespaceSet)
        assert sorted(sent) == [NamespaceSet(each, b"shop", 1000) for each in range(4)]


async def test_partitions_that_lack_a_setting_are_named() -> None:
    def answer(body: wire.Body) -> Action:
        assert isinstance(body, NamespaceSet)
        if body.partition in (1, 3):
            return Refusal(Reason.WRITES_STOPPED, Ran.NO, "the disk is full")
        return wire.Done()

    async with scripted() as there:
        there.answers[NamespaceSet] = answer
        with pytest.raises(UnavailableError, match=r"partition 1, 3 of 4: set it again.*disk"):
            await there.client.namespaces.configure("shop", SMALL, timeout_ms=300)
        assert len(there.bodies(NamespaceSet)) > 4, "it is tried again"


async def test_a_refused_setting_is_told_as_it_is() -> None:
    async with scripted() as there:
        there.answers[NamespaceSet] = Refusal(Reason.OUT_OF_RANGE, Ran.NO, "too many")
        with pytest.raises(BadRequestError, match="too many"):
            await there.client.namespaces.configure("shop", SMALL)
        for wrong in (None, -1, 1 << 50, "64KiB"):
            options = NamespaceConfigureOptions(wrong)  # type: ignore[arg-type]  # people do it
            with pytest.raises(ValidationError, match="history_bytes"):
                await there.client.namespaces.configure("shop", options)


async def test_namespaces_are_listed_over_all_partitions() -> None:
    pages = [
        NamespacePage(None, (NamespaceEntry(b"a", None), NamespaceEntry(b"c", 0)), more=True),
        NamespacePage(None, (NamespaceEntry(b"b", 5), NamespaceEntry(b"c", 0)), more=False),
        NamespacePage(None, (NamespaceEntry(b"c", 0),), more=False),
        NamespacePage(None, (NamespaceEntry(b"b", 5), NamespaceEntry(b"c", 0)), more=False),
    ]

    def answer(body: wire.Body) -> Action:
        assert isinstance(body, NamespaceList)
        assert (body.limit, body.after) == (2, b"Z")
        return pages[body.partition]

    async with scripted() as there:
        there.answers[NamespaceList] = answer
        page = await there.client.namespaces.list(NamespaceListOptions(limit=2, cursor=b"Z"))
        assert page.namespaces == [NamespaceInfo("a", None), NamespaceInfo("b", None, False)]
        assert page.cursor == b"b"


async def test_a_counter_is_read_as_a_number() -> None:
    async with scripted() as there:
        kv = there.client.kv
        six = (6).to_bytes(8, "little")
        there.answers[wire.KvGet] = wire.Value(3, six, counter=True)
        found = await kv.get("n")
        assert found is not None
        assert (found.counter, found.value, found.version) == (6, six, 3)
        assert repr(found) == f"GetResult(value={six!r}, version=3)"
        assert await kv.counter("n") == 6
        there.answers[wire.KvGet] = wire.Value(3, six)
        found = await kv.get("n")
        assert found is not None
        assert found.counter is None
        assert await kv.counter("n") == 6, "from before counters were marked"
        for value in (b"24-12-18", b"6.0", b""):
            there.answers[wire.KvGet] = wire.Value(3, value)
            with pytest.raises(BadRequestError, match="'n' is not a counter"):
                await kv.counter("n")
        there.answers[wire.KvGet] = Refusal(Reason.NOT_FOUND, Ran.NO, "")
        assert await kv.counter("n") is None
