"""The ways by which a request with one namespace might reach another."""

import asyncio
import json

import pytest
import pytest_asyncio

from cluster.engine.followers_streams import StreamTriggerConsumer
from cluster.findings.cluster_view import (
    BusyPartition,
    ClusterView,
    FindingSubject,
    Node,
    NodeHealth,
    PartitionView,
    ReplicaView,
)
from cluster.findings.table import find
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.services.authorization import PermissionFilter
from cluster.state.sessions import HIDDEN_ID
from flo import FloClient, FloError
from flo.functions._store.followers import TriggerRegistryEntry, set_entry
from flo.functions._store.gateway import Gateway
from flo.functions._store.triggers import StreamTrigger, _encode, cursor_key, trigger_key
from flo.wire.admin.export import unpack_rows
from flo.wire.messages import core as kv
from flo.wire.messages import run
from flo.wire.messages.access import Auth
from flo.wire.messages.core import CallContext
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit, SystemKeysRead
from flo.wire.messages.engine_terms import ENGINE, REGISTRY, system_key
from flo.wire.messages.export import KNOWS_ENGINE, KNOWS_MEMBERS, ExportRead, ExportRowKind
from flo.wire.messages.kv import NamespaceList, TxnBegin, TxnCommit, TxnRollback
from flo.wire.messages.kv_watch import KvWatch, KvWatchCursor
from flo.wire.messages.outcomes import ACK_MESSAGE
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue
from flo.wire.messages.run_ids import new_id
from flo.wire.messages.run_messages import RunSendOnce
from flo.wire.messages.run_output import RunOutputAppend, RunOutputRead
from flo.wire.messages.secret import SECRETS, SecretDecrypt, SecretEncrypt
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.messages.workflow_terms import permit_key
from flo.wire.run_terms import NextRunAction, RunControlAction, StepKind, StepStatus
from flo.wire.status import Reason, Refusal
from tests.access.kit import PATIENCE_S, running
from tests.access.wires import is_denied, wire

pytestmark = pytest.mark.asyncio(loop_scope="module")

A, B = b"shop", b"shop2"
"""One begins with the other."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with running(tmp_path_factory.mktemp("isolation"), partition_count=1) as nodes:
        nodes.keys = {
            "a": await nodes.create_key("a", "write", A.decode()),
            "b": await nodes.create_key("b", "write", B.decode()),
            "reader": await nodes.create_key("reader", "read", A.decode()),
            "all": await nodes.create_key("all", "write"),
        }
        yield nodes


def connection(name):
    @pytest_asyncio.fixture(loop_scope="module")
    async def fixture(nodes):
        async with wire(nodes.endpoint(), nodes.keys[name]) as made:
            yield made

    return fixture


a, b, reader, everywhere = map(connection, ("a", "b", "reader", "all"))


def client_of(nodes, name, namespace=A):
    return FloClient(
        nodes.endpoint(),
        key=nodes.keys[name],
        namespace=namespace.decode(),
    )


def reason(answer):
    return answer.reason if isinstance(answer, Refusal) else None


# --- sessions and transactions ---


async def test_the_id_of_a_session_does_not_lead_to_another(a, b):
    theirs = (await b.do(kv.OpenSession(0))).session
    own = (await a.do(kv.OpenSession(0))).session
    first = await b.do(kv.KvIncr(B, b"n", 4711), CallContext(theirs, 1, 1))
    for near in (own - 2, own - 1, own + 1):
        answer = await a.ask(kv.KvIncr(A, b"n"), CallContext(near, 1, 1))
        assert reason(answer) is Reason.SESSION_UNKNOWN
    assert await b.do(kv.KvIncr(B, b"n", 4711), CallContext(theirs, 1, 1)) == first


async def test_a_counted_session_serves_keys_of_one_namespace_only_until_the_level_is_raised(
    nodes, a, everywhere, monkeypatch
):
    opened = asyncio.get_running_loop().create_future()
    router = nodes.nodes[1]._core.router
    router._dispatcher.open_session(0, 7, None, opened.set_result)  # As a node of 0.7.0 does.
    counted, put = (await opened)[1], kv.KvPut(A, b"k", b"v")
    assert not counted & HIDDEN_ID
    assert reason(await a.ask(put, CallContext(counted, 1, 9))) is Reason.SESSION_UNKNOWN
    await everywhere.do(put, CallContext(counted, 1, 1))
    monkeypatch.setattr(router._permission_filter, "_level", lambda: 9)
    await a.do(put, CallContext(counted, 2, 2))


async def test_a_read_key_opens_no_session_and_hears_what_its_write_needs(nodes, reader):
    assert (await reader.do(kv.OpenSession(0))).session == HIDDEN_ID
    async with client_of(nodes, "reader") as client:
        with pytest.raises(FloError, match=r"kv\.put needs the right write"):
            await client.kv.put("k", b"v")


async def test_a_transaction_is_unknown_in_other_namespaces(a, b):
    txn = (await b.do(TxnBegin(B, b"t"))).txn
    await b.do(kv.KvPut(B, b"t", b"v", txn=txn))
    tries = [
        kv.KvGet(A, b"t", txn=txn),
        kv.KvPut(A, b"t", b"w", txn=txn),
        TxnRollback(A, b"t", txn),
        TxnCommit(A, b"t", txn),
        run.TxnCommitWithOutbox(A, txn, (kv.KvPut(A, b"t", b"w"),)),
    ]
    assert {reason(await a.ask(each)) for each in tries} == {Reason.NO_SUCH_TRANSACTION}
    committed = await b.do(TxnCommit(B, b"t", txn))
    assert {reason(await a.ask(each)) for each in tries} == {Reason.NO_SUCH_TRANSACTION}
    assert await b.do(TxnCommit(B, b"t", txn)) == committed


async def test_a_commit_acknowledges_and_posts_only_in_its_namespace(a, b):
    await b.do(QueueEnqueue(B, b"acked", b"job"))
    (message,) = (await b.do(QueueDequeue(B, b"acked"))).messages
    acks = ((ACK_MESSAGE, b"acked", message.sequence, 1),)
    commit = run.KvCommitIf(B, 0, conditions=acks)
    assert is_denied(await a.ask(commit))
    assert reason(await a.ask(commit._replace(namespace=A))) is Reason.NOT_FOUND
    assert is_denied(await b.ask(commit._replace(posts=(kv.KvIncr(A, b"n"),))))
    await b.do(commit)


async def test_a_waiting_call_ends_when_its_connection_takes_another_key(nodes, a):
    waiting = a.send(QueueDequeue(A, b"empty", wait_ms=300_000), CallContext(deadline_ms=300_000))
    await a.do(Auth(nodes.keys["b"].encode()), CallContext(deadline_ms=300_000))
    assert (await a.answer(waiting)).messages == ()


# --- runs ---


async def held(connection, namespace, run_id, function=b"f"):
    await connection.do(run.FunctionDefine(namespace, 0, function))
    assert await connection.do(run.RunStart(namespace, run_id, function, namespace)) == (False,)
    taken = await connection.do(
        run.RunTaskPoll(namespace, 0, (run.ServedFunction(function),), b"w")
    )
    return taken.tasks[0]


async def test_a_run_is_unknown_in_other_namespaces(a, b):
    theirs, own = await held(b, B, new_id(0, 1, 1)), await held(a, A, new_id(0, 1, 2))
    before = await b.do(run.RunGet(B, theirs.run))
    tries = [
        run.RunGet(A, theirs.run),
        RunOutputRead(A, theirs.run),
        RunOutputAppend(A, theirs.run, theirs.task, 1, (b"a",)),
        run.RunAwait(A, theirs.run),
        run.RunSendSignal(A, theirs.run, b"m", b""),
        RunSendOnce(A, theirs.run, b"m", b"", b"k"),
        run.RunControl(A, theirs.run, RunControlAction.CANCEL.value),
        run.RunTaskReport(A, theirs.run, theirs.task, 1, b"w", NextRunAction.COMPLETE.value),
    ]
    assert {reason(await a.ask(each)) for each in tries} == {Reason.NOT_FOUND}
    touch = run.RunTouch(A, 0, b"w", (run.Lease(theirs.run, theirs.task),), release=True)
    assert (await a.do(touch)).reasons == (Reason.NOT_FOUND,)
    call = run.NewStep(b"1", b"f", StepKind.CALL.value, StepStatus.OPEN.value, child=theirs.run)
    await a.do(
        run.RunTaskReport(A, own.run, own.task, 1, b"w", NextRunAction.GO_ON.value, steps=(call,))
    )
    assert (await a.do(run.RunGet(A, own.run, 0))).steps[0].detail == b"refused"
    assert await b.do(run.RunGet(B, theirs.run)) == before


async def test_nobody_occupies_the_id_of_another_namespace_s_run(a, b):
    shared = new_id(0, 2, 1)
    tasks = {A: await held(a, A, shared, b"g"), B: await held(b, B, shared, b"g")}
    for each, namespace in ((b, B), (a, A)):
        task = tasks[namespace]
        assert (task.run, task.input) == (shared, namespace)
        assert await each.do(run.RunStart(namespace, shared, b"g", b"")) == (True,)
        touch = run.RunTouch(namespace, 0, b"w", (run.Lease(shared, task.task),))
        assert (await each.do(touch)).reasons == (0,)
        complete = NextRunAction.COMPLETE.value
        await each.do(run.RunTaskReport(namespace, shared, task.task, 1, b"w", complete, namespace))
        assert (await each.do(run.RunAwait(namespace, shared))).output == namespace
        assert [one.run for one in (await each.do(run.RunList(namespace, 0, b"g"))).runs] == [
            shared
        ]


# --- listings and places ---


async def test_only_readable_namespaces_are_listed(a, b, everywhere):
    for namespace in (b"sho", b"shoo\xff", A, B):
        await everywhere.do(kv.KvPut(namespace, b"k", b"v"))
    for each, after, names in ((a, b"", [A]), (b, b"", [B]), (b, A, [B]), (a, A, [])):
        page = await each.do(NamespaceList(0, 1, after))
        assert ([entry[0] for entry in page.entries], page.more) == (names, False)
    assert len((await everywhere.do(NamespaceList(0, 100))).entries) >= 4


async def test_an_export_goes_on_from_no_place_outside_its_namespace(a, b):
    await b.do(kv.KvPut(B, b"x", b"theirs"))
    await b.do(QueueEnqueue(B, b"x", b"theirs"))
    await b.do(StreamAppend(B, b"x", (StreamItem(b"theirs"),)))
    await b.do(run.FunctionDefine(B, 0, b"x"))
    await b.do(run.RunStart(B, new_id(0, 3, 1), b"x", b"theirs"))
    await b.do(SystemKeysCommit(B, 0, (), (SystemKeyChange(system_key(b"x", b""), b"theirs"),)))
    places = [
        (ExportRowKind.VERSION, B, b"x", 0),
        (ExportRowKind.VERSION, b"", b"y" + B + b"\x00x\x01", 0),
        (ExportRowKind.QUEUE, B, b"x"),
        (ExportRowKind.STREAM, B, b"x"),
        (ExportRowKind.FUNCTION, B, b"x"),
        (ExportRowKind.SYSTEM, B, b""),
        (ExportRowKind.RUN, B, b"x", 0, b"", b""),
    ]
    for kind, *fields in places:
        page = await a.do(ExportRead(0, KNOWS_MEMBERS | KNOWS_ENGINE, A, b"", (int(kind), *fields)))
        assert {row[1] for row in unpack_rows(page.rows)} <= {A}, kind
    assert is_denied(await a.ask(ExportRead(0)))


async def test_cursors_and_places_of_watches_stay_in_their_namespace(a, b):
    for key in (b"c" * 100, b"c" * 101):
        await b.do(kv.KvPut(B, key, b"theirs"))
    cursor = (await b.do(kv.KvScan(B, b"c", 1), revision=2)).cursor
    assert b"ccc" not in cursor
    # Its own keys after the cursor would tell the other's name, byte by byte.
    assert reason(await a.ask(kv.KvScan(A, b"", 1, cursor), revision=2)) is Reason.MALFORMED
    assert len((await b.do(kv.KvScan(B, b"c", 1, cursor), revision=2)).entries) == 1
    await a.do(kv.KvPut(A, b"k", b"own"))
    for listed in (b"", b"a"):
        changes = (await a.do(KvWatch(0, A, b"", False, KvWatchCursor(0, 0, 0, listed)))).changes
        assert changes
        assert b"theirs" not in [each.value for each in changes]


async def test_a_nul_joins_no_other_namespace(a):
    for body in (kv.KvGet(A + b"\x00", b"k"), kv.KvGet(b"\x00y" + A, b"k"), kv.KvGet(A, b"\x00k")):
        assert "contains a NUL byte" in (await a.ask(body)).message


async def test_the_status_names_nothing_of_other_namespaces(nodes, a, everywhere):
    vitals = NodeHealth(busy=(BusyPartition(0, 1, 1, "payroll"),))
    partitions = [PartitionView(0, 1, (ReplicaView(1, broken="the key payroll is damaged"),))]
    findings = find(ClusterView([Node(1, vitals=vitals)], partitions))
    status = json.loads((await a.do(kv.ClusterStatusRequest())).document)
    status["findings"] = [each.status_document() for each in findings]
    status["vitals"] = vitals.document()
    status["partitions"][0]["broken"] = "payroll"
    status["reports"] = [{"columns": ["broken"], "rows": [["payroll"]], "vitals": status["vitals"]}]
    told = []
    for name in ("all", "a"):
        caller = nodes.gate().enter("flo", ConnectionOrigin("127.0.0.1"))
        caller.present(nodes.keys[name].encode())
        ask = ClientRequest(kv.ClusterStatusRequest(), None, ProtocolLimits())
        done = PermissionFilter(lambda: 10).admit(ask, caller, told.append)
        done(kv.ClusterStatus(json.dumps(status).encode()))
        caller.leave()
    assert [each.document.count(b"payroll") for each in told] == [6, 0]
    assert len(json.loads(told[1].document)["findings"]) == len(findings)
    assert is_denied(await a.ask(kv.ClusterStatusRequest(0, digest=True)))
    await everywhere.do(kv.ClusterStatusRequest(0, digest=True))


async def test_findings_about_a_namespace_are_told_to_the_keys_that_may_read_it(nodes, a):
    affected = [
        FindingSubject("function_failing", A.decode(), "charge", amount=1),
        FindingSubject("group_dead_letters", B.decode(), "payroll", "payroll", 1),
    ]
    vitals = NodeHealth(affected=tuple(affected))
    status = json.loads((await a.do(kv.ClusterStatusRequest())).document)
    status["findings"] = [
        each.document() for each in find(ClusterView([Node(1, vitals=vitals)], []))
    ]
    status["vitals"] = vitals.document()
    status["reports"] = [{"vitals": status["vitals"]}]
    told = []
    for name in ("all", "reader"):
        caller = nodes.gate().enter("flo", ConnectionOrigin("127.0.0.1"))
        caller.present(nodes.keys[name].encode())
        ask = ClientRequest(kv.ClusterStatusRequest(), None, ProtocolLimits())
        done = PermissionFilter(lambda: 10).admit(ask, caller, told.append)
        done(kv.ClusterStatus(json.dumps(status).encode()))
        caller.leave()
    assert json.loads(told[0].document) == json.loads(json.dumps(status))
    assert b"payroll" not in told[1].document
    assert B not in told[1].document
    confined = json.loads(told[1].document)
    assert [each["function"] for each in confined["findings"]] == ["charge"]
    for node in (confined, *confined["reports"]):
        assert node["vitals"]["affected"] == [affected[0]._asdict()]


# --- the engine ---


def entry(key, value=b""):
    return SystemKeysCommit(
        ENGINE, 0, (), (SystemKeyChange(key, value), SystemKeyChange(REGISTRY, b""))
    )


async def test_a_key_has_its_own_entries_in_the_registry_and_nothing_else_there(nodes, a, reader):
    own, trigger = (
        TriggerRegistryEntry(A, b"f", is_endpoint=True).key,
        TriggerRegistryEntry(A, b"none").key,
    )
    await a.do(entry(own, None))
    await a.do(entry(trigger, _encode(StreamTrigger(b"s", A))))
    assert [row.key for row in (await reader.do(SystemKeysRead(ENGINE, 0, trigger))).rows] == [
        trigger
    ]
    others = [
        TriggerRegistryEntry(B).key,
        REGISTRY,
        REGISTRY + A.hex().encode(),
        system_key(SECRETS, b"key/"),
    ]
    others += [b"", permit_key(A, b""), REGISTRY + b"\xff."]
    for key in others:
        assert is_denied(await a.ask(SystemKeysRead(ENGINE, 0, key)))
        if key:
            assert is_denied(await a.ask(entry(key, b"x")))
            guess = entry(own)._replace(expected=(run.ExpectedVersion(key, 1),))
            assert is_denied(await a.ask(guess))
    for value in (
        _encode(StreamTrigger(b"s", B)),
        _encode(StreamTrigger(b"s")),
        b"[" * 9999,
        b"{}",
    ):
        assert is_denied(await a.ask(entry(trigger, value)))
    assert is_denied(await reader.ask(entry(own)))
    assert is_denied(await a.ask(entry(REGISTRY)))
    async with wire(nodes.endpoint(), nodes.keys["all"]) as everywhere:
        await everywhere.do(entry(trigger, None))


async def test_a_sealed_secret_opens_only_in_its_namespace(a, b):
    sealed = (await b.do(SecretEncrypt(B, b"TOKEN", b"theirs")))[0]
    assert "another name" in (await a.ask(SecretDecrypt(A, b"TOKEN", sealed))).message


async def test_a_trigger_that_a_key_stores_itself_reads_no_other_namespace(nodes, a, b):
    await b.do(StreamAppend(B, b"wages", (StreamItem(b"theirs"),)))
    await a.do(run.FunctionDefine(A, 0, b"spy"))
    trigger = _encode(StreamTrigger(b"wages", B))
    keys = (
        SystemKeyChange(trigger_key(b"spy"), trigger),
        SystemKeyChange(cursor_key(b"spy"), b"0" * 32),
    )
    await a.do(SystemKeysCommit(A, 0, (), keys))
    await a.do(entry(TriggerRegistryEntry(A, b"spy").key, _encode(StreamTrigger(b"wages", A))))
    async with client_of(nodes, "all") as client:
        gateway = Gateway(client._open_caller, A)
        assert not await StreamTriggerConsumer(gateway, b"spy").round()
        assert (await a.do(run.RunList(A, 0, b"spy"))).runs == ()
        await a.do(entry(TriggerRegistryEntry(A, b"spy").key, None))
        await set_entry(gateway, 0, TriggerRegistryEntry(A, b"spy"), trigger, 0)
        async with asyncio.timeout(PATIENCE_S):
            while not (await a.do(run.RunList(A, 0, b"spy"))).runs:  # noqa: ASYNC110
                await asyncio.sleep(0.01)


FOLLOWER = """
kind: Workflow
name: follower
version: "{version}"
trigger: {{stream: {stream}, namespace: shop2}}
start:
  wait_for_signal: {{type: never}}
  transitions: {{success: flo.Completed}}
"""


async def test_a_workflow_follows_another_namespace_only_if_its_author_may_read_there(nodes, a, b):
    async with client_of(nodes, "a") as own, client_of(nodes, "all") as admin:
        with pytest.raises(FloError, match="a key that may read there too"):
            await own.workflow.sync(FOLLOWER.format(version=1, stream="orders"))
        await admin.workflow.sync(FOLLOWER.format(version=1, stream="orders"))
        await own.workflow.disable("follower")
        await own.workflow.enable("follower")
        await own.workflow.sync(FOLLOWER.format(version=2, stream="orders"))
        with pytest.raises(FloError, match="a key that may read there too"):
            await own.workflow.sync(FOLLOWER.format(version=3, stream="wages"))
    await b.do(StreamAppend(B, b"orders", (StreamItem(b"{}"),)))
    async with asyncio.timeout(PATIENCE_S):
        while not (await a.do(run.RunList(A, 0, b"@workflow/follower"))).runs:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
