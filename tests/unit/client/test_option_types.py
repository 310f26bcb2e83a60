"""Options of a wrong type are named; durations and payloads may have many."""

import dataclasses
import json
import math
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any, Literal, Optional, TypeAlias, cast

import pytest

import flo
from flo import FloClient, RetryPolicy, StreamID, ValidationError
from flo._util.durations import amount_of
from flo._validation.option_types import check_types
from flo.wire.messages import core as messages
from flo.wire.messages import group as group_messages
from flo.wire.messages import queue as queue_messages
from flo.wire.messages import stream as stream_messages
from tests.unit.client.scripted import scripted

Call: TypeAlias = Callable[[FloClient, Any], Awaitable[object]]

CALLS: dict[str, Call] = {
    "AckOptions": lambda client, given: client.queue.ack("q", [1], given),
    "ActionDeleteOptions": lambda client, given: client.action.delete("a", given),
    "ActionInvokeOptions": lambda client, given: client.action.invoke("a", b"", given),
    "ActionListOptions": lambda client, given: client.action.list(given),
    "ActionListRunsOptions": lambda client, given: client.action.list_runs("a", given),
    "ActionRegisterOptions": lambda client, given: client.action.register("a", options=given),
    "ActionStatusOptions": lambda client, given: client.action.status("r", given),
    "DeleteOptions": lambda client, given: client.kv.delete("k", given),
    "DequeueOptions": lambda client, given: client.queue.dequeue("q", 1, given),
    "DlqListOptions": lambda client, given: client.queue.dlq_list("q", given),
    "DlqRequeueOptions": lambda client, given: client.queue.dlq_requeue("q", [1], given),
    "EnqueueOptions": lambda client, given: client.queue.enqueue("q", b"", given),
    "GetOptions": lambda client, given: client.kv.get("k", given),
    "HistoryOptions": lambda client, given: client.kv.history("k", given),
    "KVExistsOptions": lambda client, given: client.kv.exists("k", given),
    "KVExpireOptions": lambda client, given: client.kv.expire("k", 1, given),
    "KVIncrOptions": lambda client, given: client.kv.incr("k", given),
    "KVJsonOptions": lambda client, given: client.kv.json_get("k", "$", given),
    "KVMGetOptions": lambda client, given: client.kv.mget(["k"], given),
    "NackOptions": lambda client, given: client.queue.nack("q", [1], given),
    "NamespaceConfigureOptions": lambda client, given: client.namespaces.configure("n", given),
    "NamespaceListOptions": lambda client, given: client.namespaces.list(given),
    "PeekOptions": lambda client, given: client.queue.peek("q", 1, given),
    "PutOptions": lambda client, given: client.kv.put("k", b"", given),
    "QueueConfigureOptions": lambda client, given: client.queue.configure("q", given),
    "QueueListOptions": lambda client, given: client.queue.list(given),
    "QueueTouchOptions": lambda client, given: client.queue.touch("q", [1], given),
    "ScanOptions": lambda client, given: client.kv.scan("", given),
    "StreamAlterOptions": lambda client, given: client.stream.alter("s", given),
    "StreamAppendOptions": lambda client, given: client.stream.append("s", b"", given),
    "StreamCreateOptions": lambda client, given: client.stream.create("s", given),
    "StreamGroupAckOptions": lambda client, given: client.stream.group_ack("s", "g", [], given),
    "StreamGroupConfigureOptions": lambda client, given: client.stream.group_configure(
        "s", "g", given
    ),
    "StreamGroupCreateOptions": lambda client, given: client.stream.group_create("s", "g", given),
    "StreamGroupJoinOptions": lambda client, given: client.stream.group_join("s", "g", "c", given),
    "StreamGroupNackOptions": lambda client, given: client.stream.group_nack("s", "g", [], given),
    "StreamGroupReadOptions": lambda client, given: client.stream.group_read("s", "g", "c", given),
    "StreamGroupTouchOptions": lambda client, given: client.stream.group_touch("s", "g", [], given),
    "StreamInfoOptions": lambda client, given: client.stream.info("s", given),
    "StreamListOptions": lambda client, given: client.stream.list(given),
    "StreamReadOptions": lambda client, given: client.stream.read("s", given),
    "StreamTrimOptions": lambda client, given: client.stream.trim("s", given),
    "WorkerAwaitOptions": lambda client, given: client.worker.await_task("w", ["a"], given),
    "WorkerCompleteOptions": lambda client, given: client.worker.complete("w", "a", "r", "", given),
    "WorkerFailOptions": lambda client, given: client.worker.fail("w", "a", "r", "", given),
    "WorkerListOptions": lambda client, given: client.worker.list(given),
    "WorkerRegisterOptions": lambda client, given: client.worker.register("w", [], given),
    "WorkerTouchOptions": lambda client, given: client.worker.touch("w", "a", "r", given),
    "WorkflowCancelOptions": lambda client, given: client.workflow.cancel("r", None, given),
    "WorkflowCreateOptions": lambda client, given: client.workflow.create("w", "", given),
    "WorkflowDisableOptions": lambda client, given: client.workflow.disable("w", given),
    "WorkflowEnableOptions": lambda client, given: client.workflow.enable("w", given),
    "WorkflowGetDefinitionOptions": lambda client, given: client.workflow.get_definition(
        "w", given
    ),
    "WorkflowHistoryOptions": lambda client, given: client.workflow.history("r", given),
    "WorkflowListDefinitionsOptions": lambda client, given: client.workflow.list_definitions(given),
    "WorkflowListRunsOptions": lambda client, given: client.workflow.list_runs(given),
    "WorkflowSignalOptions": lambda client, given: client.workflow.signal("r", "s", None, given),
    "WorkflowStartOptions": lambda client, given: client.workflow.start("w", None, given),
    "WorkflowStatusOptions": lambda client, given: client.workflow.status("r", given),
    "WorkflowSyncOptions": lambda client, given: client.workflow.sync("name: w\nversion: 1", given),
}
WORKERS = {"ActionWorkerOptions", "QueueWorkerOptions", "StreamWorkerOptions"}


def test_all_options_are_tried() -> None:
    """An option that a release adds is checked by its annotation, and tried here."""
    options = {name for name in flo.__all__ if name.endswith("Options")}
    assert options <= CALLS.keys() | WORKERS


async def test_every_option_of_a_wrong_type_is_named() -> None:
    async with scripted() as there:
        before = len(there.node.requests)
        for name, call in CALLS.items():
            options = getattr(flo, name)
            for field in dataclasses.fields(options):
                if field.name != "routing_key":
                    with pytest.raises(
                        ValidationError, match=rf"^{field.name} of <object .*: expected "
                    ):
                        await call(there.client, options(**{field.name: object()}))
        assert len(there.node.requests) == before


def test_all_kinds_of_annotations_are_understood() -> None:
    @dataclasses.dataclass
    class Options:
        names: list[str] | None = None
        pair: tuple[str, int] = ("", 0)
        how: Literal["fast", "slow"] = "fast"
        old: Optional[int] = None  # noqa: UP045

    check_types(Options(["a"], ("a", 1), "slow", 7))
    for wrong in (Options(names=cast("Any", "a")), Options(old=cast("Any", "7"))):
        with pytest.raises(ValidationError, match=r"expected a list|expected an int"):
            check_types(wrong)


async def test_what_has_always_worked_still_does() -> None:
    """Any kind of int, members of enumerations by number, None for a switch."""
    async with scripted() as there:
        there.answers[queue_messages.QueueEnqueue] = queue_messages.Enqueued(1)
        options = flo.EnqueueOptions(priority=True, delay_ms=False)
        await there.client.queue.enqueue("q", b"", options)
        await there.client.kv.put("k", b"", flo.PutOptions(condition=cast("Any", 1)))
        await there.client.kv.get("k", flo.GetOptions(stale=cast("Any", None)))
        await there.client.kv.scan("", flo.ScanOptions(cursor=cast("Any", "")))


@pytest.mark.parametrize(
    ("given", "ms"),
    [
        (30_000, 30_000),
        (30_000.0, 30_000),
        ("30000", 30_000),
        ("250ms", 250),
        ("5m", 300_000),
        (" 1h30m ", 5_400_000),
        ("1 h 30 min", 5_400_000),
        ("1.1s", 1_100),
        ("2d", 172_800_000),
        ("-5s", -5_000),
        (timedelta(minutes=5), 300_000),
        (timedelta(microseconds=500), 0.5),
        ("soon", None),
        ("", None),
        ("5 minutes", None),
        ("5m x", None),
        ("nan", None),
        (math.nan, None),
        (None, None),
        ([5], None),
    ],
)
def test_durations(given: object, ms: float | None) -> None:
    assert amount_of(given) == ms


@pytest.mark.usefixtures("whole_waits")
async def test_every_duration_takes_units() -> None:
    """What is sent is in the unit of the option, and rounded."""
    async with scripted() as there:
        there.answers |= {
            queue_messages.QueueEnqueue: queue_messages.Enqueued(1),
            queue_messages.QueueDequeue: queue_messages.QueueMessages(()),
            stream_messages.StreamCreate: messages.Done(),
            group_messages.GroupClaim: group_messages.Claimed((), None),
        }
        client = there.client
        await client.kv.put("k", b"", flo.PutOptions(ttl_ms=timedelta(minutes=5)))
        assert cast("messages.KvPut", there.last()).ttl_ms == 300_000
        await client.kv.put("k", b"", flo.PutOptions(ttl_ms=0.01))
        assert cast("messages.KvPut", there.last()).ttl_ms == 1, "0 would be no time to live at all"
        await client.kv.expire("k", "5m", timeout_ms="1m")
        assert cast("messages.KvExpire", there.last()).ttl_ms == 300_000
        await client.queue.enqueue("q", b"", flo.EnqueueOptions(delay_ms="250ms"))
        assert cast("queue_messages.QueueEnqueue", there.last()).delay_ms == 250
        options = flo.DequeueOptions(visibility_ms="1m", block_ms=timedelta(seconds=1))
        await client.queue.dequeue("q", 1, options, timeout_ms=timedelta(seconds=5))
        taken = cast("queue_messages.QueueDequeue", there.last())
        assert (taken.visibility_ms, taken.wait_ms) == (60_000, 1_000)
        day = timedelta(days=1)
        for age in (day, day.total_seconds(), "1d", 86_400):
            await client.stream.create("s", flo.StreamCreateOptions(max_age_seconds=age))
            created = cast("stream_messages.StreamCreate", there.last())
            assert created.retention.max_age_s == 86_400
        await client.stream.group_claim("s", "g", "c", "1m", StreamID())
        assert cast("group_messages.GroupClaim", there.last()).min_idle_ms == 60_000
        with pytest.raises(ValidationError) as caught:
            await client.kv.put("k", b"", flo.PutOptions(ttl_ms="soon"))
        told = "ttl_ms of 'soon': expected milliseconds, a timedelta or text such as \"5m\""
        assert str(caught.value) == told
        with pytest.raises(ValidationError, match="max_age_seconds of 'soon': expected seconds, a"):
            await client.stream.create("s", flo.StreamCreateOptions(max_age_seconds="soon"))


def test_arguments_of_clients_and_workers() -> None:
    client = FloClient("localhost:1", timeout_ms="5s", retry=RetryPolicy(max_backoff_ms="2s"))

    async def handle(_: flo.QueueContext) -> None: ...

    worker = client.new_queue_worker(
        queue="q", handler=handle, block_ms="10s", message_timeout=timedelta(minutes=1)
    )
    assert (worker.config.block_ms, worker.config.message_timeout) == (10_000, 60)
    wrong: dict[str, Callable[[], object]] = {
        "timeout_ms of 'soon'": lambda: FloClient("localhost:1", timeout_ms="soon"),
        "in_flight_max of '5'": lambda: FloClient("localhost:1", in_flight_max=cast("int", "5")),
        "invalid retry 3: expected a RetryPolicy": lambda: FloClient(
            "localhost:1", retry=cast("RetryPolicy", 3)
        ),
        "max_attempts of '3'": lambda: RetryPolicy(max_attempts=cast("int", "3")),
        "message_timeout of 'soon'": lambda: client.new_queue_worker(
            queue="q", handler=handle, message_timeout="soon"
        ),
    }
    for message, call in wrong.items():
        with pytest.raises(ValidationError, match=message):
            call()
    with pytest.raises(
        flo.InvalidEndpointError, match=r"invalid endpoint \['a:1'\]: expected text"
    ):
        FloClient(cast("str", ["a:1"]))


@pytest.mark.parametrize(
    ("given", "stored"),
    [
        ("größe", "größe".encode()),
        ({"größe": [1, None]}, '{"größe":[1,null]}'.encode()),
        ([1, "a"], b'[1,"a"]'),
        ([], b"[]"),
        (bytearray(b"a"), b"a"),
    ],
)
async def test_payloads(given: Any, stored: bytes) -> None:
    async with scripted() as there:
        client = there.client
        there.answers |= {
            queue_messages.QueueEnqueue: queue_messages.Enqueued(1),
            queue_messages.QueueEnqueueBatch: queue_messages.EnqueuedBatch((1, 2)),
            stream_messages.StreamAppend: stream_messages.Appended(stream_messages.StreamId(1, 1)),
        }
        await client.kv.put("k", given)
        assert cast("messages.KvPut", there.last()).value == stored
        await client.queue.enqueue("q", given)
        assert cast("queue_messages.QueueEnqueue", there.last()).payload == stored
        await client.queue.enqueue_batch("q", [given, flo.QueueItem(given)])
        sent = cast("queue_messages.QueueEnqueueBatch", there.last()).items
        assert [each.payload for each in sent] == [stored] * 2
        await client.stream.append("s", given)
        await client.stream.append_batch("s", [given, flo.StreamItem(given)])
        records = cast("stream_messages.StreamAppend", there.last()).records
        assert [each.payload for each in records] == [stored] * 2


@pytest.mark.parametrize(
    ("given", "told"),
    [
        (1j, "JSON cannot hold a complex"),
        ({"at": [object()]}, r"cannot be stored as JSON: at \$.at\[0\]"),
        (flo.Message(1, b""), "the value is a Message: pass the data itself"),
        ([math.nan], "cannot be stored as JSON"),
        ("\ud800", "value is not valid text"),
        (["\ud800"], "cannot be stored as JSON"),
    ],
)
async def test_what_is_no_payload_is_refused(given: Any, told: str) -> None:
    async with scripted() as there:
        with pytest.raises(ValidationError, match=told):
            await there.client.kv.put("k", given)


@pytest.mark.parametrize("given", ["hello", b"hello", {"a": 1}])
async def test_one_payload_is_no_list_of_them(given: Any) -> None:
    """Its letters or keys would become messages."""
    async with scripted() as there:
        for call in (there.client.queue.enqueue_batch, there.client.stream.append_batch):
            with pytest.raises(ValidationError, match="items: expected a list"):
                await call("q", given)


async def test_json_set_takes_what_json_is_made_of() -> None:
    async with scripted() as there:
        there.answers[flo_json_set()] = messages.Stored(1)
        await there.client.kv.json_set("k", "$", {"name": "Ada"})
        assert json.loads(cast("Any", there.last()).document) == {"name": "Ada"}


def flo_json_set() -> type[messages.Body]:
    from flo.wire.messages.kv import KvJsonSet

    return KvJsonSet
