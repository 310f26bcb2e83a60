"""Walks the registry of Flo's protocol with keys that lack the right."""

import pytest
import pytest_asyncio

from cluster.gate.callers import ConnectionOrigin
from cluster.state.packing import pack
from flo.wire.messages import core as kv
from flo.wire.messages import engine, run
from flo.wire.messages.access import Auth
from flo.wire.messages.backup import DIGEST_BYTES
from flo.wire.messages.group import RecordOutcomeReport
from flo.wire.messages.member import REBALANCE
from flo.wire.messages.outcomes import DeliveryOutcome, RetryBackoff
from flo.wire.messages.queue import MessageOutcomeReport, QueueEnqueue, QueueItem
from flo.wire.messages.stream import (
    KeyedItem,
    StreamAppend,
    StreamAppendKeyed,
    StreamId,
    StreamItem,
)
from flo.wire.registry import OPS
from tests.access.kit import running
from tests.access.wires import is_denied, wire

pytestmark = pytest.mark.asyncio(loop_scope="module")

A, B = b"shop", b"shop2"
RUN = b"r" * 16
NEEDS = {
    "no key": "auth",
    "any key": """ping cluster.partition_table cluster.open_session cluster.status
        cluster.cancel_wait cluster.node_list cluster.identity namespace.list""",
    "read": """kv.get kv.mget kv.scan kv.history kv.json_get kv.exists kv.ttl kv.watch stream.read
        kv.watch_set kv.ranges
        stream.info stream.list stream.group_pending stream.group_info stream.group_dlq_list
        stream.group_list queue.dlq_list queue.dlq_page stream.read_last
        queue.stats queue.peek queue.list function.list run.get
        run.search run.output
        run.result run.list run.notes event.paths event.listeners engine.read action.status
        action.list action.list_runs worker.list workflow.status workflow.history workflow.list_runs
        workflow.get_definition workflow.list_definitions workflow.scan redis.read
        redis.await cluster.export queue.usage namespace.usage""",
    "write": """kv.put kv.delete kv.incr kv.json_set kv.json_delete kv.txn_begin kv.txn_commit
        kv.txn_rollback kv.expire kv.persist kv.commit kv.txn_commit_posts kv.delete_prefix
        kv.commit_if kv.txn_claim_outbox run.publish run.send_or_start
        stream.append stream.append_keyed kv.incr_ttl stream.append_if
        stream.trim stream.create stream.alter stream.group_create stream.group_join
        stream.group_leave stream.group_read stream.group_ack stream.group_claim stream.group_nack
        stream.group_touch stream.group_delete stream.group_configure stream.group_settle
        stream.group_set_retries stream.group_dlq_requeue queue.enqueue queue.dequeue queue.ack
        queue.nack queue.dlq_requeue queue.touch queue.enqueue_batch queue.configure queue.settle
        queue.set_retries queue.dlq_requeue_after function.define function.rule run.start run.take
        run.report run.touch run.send run.send_once run.order run.hear engine.commit secret.seal
        secret.open
        action.register action.invoke action.delete action.await action.complete action.fail
        action.touch worker.register worker.heartbeat worker.deregister worker.drain workflow.create
        workflow.start workflow.signal workflow.cancel workflow.disable workflow.enable
        redis.write redis.take""",
    "admin": """stream.delete stream.group_dlq_purge queue.purge queue.dlq_purge queue.delete
        namespace.set queue.limit""",
    "write everywhere": "engine.take",
    "admin everywhere": """cluster.import key.create key.remove key.require key.list audit.read
        namespace.limit
        backup.plan backup.cut backup.digest backup.take backup.snapshot backup.log backup.note
        cluster.change cluster.members cluster.compact cluster.freeze cluster.verify""",
}
"""From the least to the most. A new operation is entered here."""
NEED_OF = {name: need for need, names in NEEDS.items() for name in names.split()}
SCOPES = {
    "any key": ("admin", A.decode()),
    **{right: (right, B.decode()) for right in ("read", "write", "admin")},
    "admin everywhere": ("admin",),
}
"""Keys that have no more than a need, in namespace B."""

FIELDS = {
    "namespace": B,
    "keys": (b"k",),
    "prefixes": (b"k",),
    "path": b"$",
    "document": b"1",
    "records": (StreamItem(b"x"),),
    "ids": (StreamId(1, 1),),
    "retries": RetryBackoff(1, 1),
    "sequences": (1,),
    "run": RUN,
    "functions": (run.ServedFunction(b"f"),),
    "leases": (),
    "chunks": (),
    "posts": (),
    "events": (),
    "matches": (),
    "actions": (b"a",),
    "commands": pack([[b"get", b"k"]]),
    "digest": bytes(32),
    "rows": (),
    "place": None,
    "exact": False,
    "is_required": True,
    "is_on": False,
    "kind": 0,
    "routing_key": b"x",
}
OF_OPERATION = {
    "run.send_or_start": {"labels": (), "headers": (), "restarts_failed": True},
    "run.search": {"labels": (), "detailed": False, "tags": (b"x",)},
    "stream.append_keyed": {"records": (KeyedItem(b"x"),)},
    "stream.append_if": {"records": (KeyedItem(b"x"),), "last_id": StreamId(0, 0)},
    "stream.read_last": {"start": StreamId(0, 0), "end": StreamId(1, 1)},
    "stream.group_settle": {
        "items": (RecordOutcomeReport(StreamId(1, 1), 1, DeliveryOutcome.DONE),)
    },
    "queue.settle": {"items": (MessageOutcomeReport(1, 1, DeliveryOutcome.DONE),)},
    "queue.enqueue_batch": {"items": (QueueItem(b"x"),)},
    "kv.watch_set": {"base": 0, "removed": (), "added": ()},
    "namespace.usage": {"name": B},
    "stream.trim": {"max_len": 1},
    "cluster.export": {"namespace": B},
    "cluster.change": {"kind": REBALANCE, "is_dry": True},
    "backup.snapshot": {"digest": bytes(DIGEST_BYTES)},
}


def body_of(op):
    request = op.request
    fields = {
        name: FIELDS.get(name, b"x" if "bytes" in str(request.__annotations__[name]) else 1)
        for name in request._fields
        if name not in request._field_defaults
    }
    return request(**{**fields, **OF_OPERATION.get(op.name, {})})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with running(tmp_path_factory.mktemp("operations")) as nodes:
        nodes.keys = {
            need: await nodes.create_key(need.replace(" ", "-"), *scope)
            for need, scope in SCOPES.items()
        }
        yield nodes


def above(need):
    rank = list(NEEDS).index
    return [op for op in OPS.values() if rank(NEED_OF[op.name]) > rank(need)]


async def served(connection, ops):
    """Those of the operations that are not denied, in any revision that has them."""
    return [
        (op.name, revision, answer)
        for op in ops
        for revision in ((1,) if op.v2 is None else (1, 2))
        if not is_denied(answer := await connection.ask(body_of(op), revision=revision))
    ]


async def test_every_operation_has_a_decision():
    assert NEED_OF.keys() == {op.name for op in OPS.values()}


@pytest.mark.parametrize("need", SCOPES)
async def test_a_key_gets_what_it_has_the_right_for_and_no_more(nodes, need):
    async with wire(nodes.endpoint(), nodes.keys[need]) as connection:
        assert await served(connection, above(need)) == []
    caller = nodes.gate().enter("flo", ConnectionOrigin("127.0.0.1"))
    assert caller.present(nodes.keys[need].encode()) is None
    allowed = [op for op in OPS.values() if op not in above(need)]
    assert [op.name for op in allowed if caller.refuse(body_of(op))] == []
    caller.leave()


async def test_a_read_key_of_all_namespaces_gets_only_reads(nodes):
    async with wire(nodes.endpoint(), await nodes.create_key("reader", "read")) as connection:
        assert await served(connection, above("read")) == []
    assert {op.kind for op in OPS.values() if NEED_OF[op.name] == "read"} == {"read"}


async def test_backups_need_admin_in_all_namespaces(nodes):
    ops = [op for op in OPS.values() if op.name.startswith("backup.")]
    assert len(ops) == 7
    # The frames of these requests carry the namespace "default".
    lesser = [nodes.keys["write"], nodes.keys["admin"]]
    lesser.append(await nodes.create_key("writer", "write"))
    lesser.append(await nodes.create_key("of-default", "admin", "default"))
    for key in lesser:
        async with wire(nodes.endpoint(), key) as connection:
            assert await served(connection, ops) == []
    async with wire(nodes.endpoint(), nodes.keys["admin everywhere"]) as connection:
        assert len(await served(connection, ops)) == len(ops)


async def test_nothing_is_served_without_a_key_or_with_a_withdrawn_one(nodes):
    key = await nodes.create_key("former", "admin")
    async with wire(nodes.endpoint(), key) as before, wire(nodes.endpoint()) as after:
        assert await served(after, above("no key")) == []
        await nodes.remove_key("former")
        with pytest.raises(ConnectionError):
            await before.ask(kv.Ping())
        assert is_denied(await after.ask(Auth(key.encode())))
        assert await served(after, above("no key")) == []


def posts_in(namespace):
    return [
        kv.KvPut(namespace, b"k", b"v"),
        kv.KvDelete(namespace, b"k"),
        kv.KvIncr(namespace, b"k"),
        QueueEnqueue(namespace, b"q", b"v"),
        StreamAppend(namespace, b"s", (StreamItem(b"v"),)),
        StreamAppendKeyed(namespace, b"s", (KeyedItem(b"v"),)),
        run.RunStart(namespace, RUN, b"f", b""),
        run.RunSendSignal(namespace, RUN, b"m", b""),
        run.RunControl(namespace, RUN, 0),
        engine.RunDeliverEvent(namespace, RUN, None, b"", b""),
        engine.FunctionDefineWithRules(namespace, 0, b"f"),
    ]


async def test_each_post_and_change_needs_the_right_in_its_own_namespace(nodes):
    carriers = [
        (op, field)
        for op in OPS.values()
        for field in ("posts", "changes")
        if field in op.request._fields
    ]
    assert len(carriers) == 7
    async with wire(nodes.endpoint(), nodes.keys["admin"]) as connection:
        for op, field in carriers:
            for own, other in zip(posts_in(B), posts_in(A), strict=True):
                assert is_denied(
                    await connection.ask(body_of(op)._replace(**{field: (own, other)}))
                )
            assert not is_denied(await connection.ask(body_of(op)._replace(**{field: (own,)})))
