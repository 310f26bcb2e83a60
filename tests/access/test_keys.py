"""Keys and the audit in the control partition, on real nodes."""

import asyncio
import shutil
from pathlib import Path

import pytest

from cluster import Node, NodeConfig
from cluster.assembly.bootstrap import join
from cluster.config.node import Limits
from cluster.control.key_file import load_keys
from cluster.control.topology import CONTROL
from cluster.gate import refusals
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.services import access_calls
from cluster.testing import HeldPorts
from flo import FloClient, UnauthorizedError
from flo._util.api_keys import digest_of, new_key
from flo.wire.messages import access as wire
from flo.wire.status import Reason
from tests.access.kit import PATIENT, ROOT_KEY, SECRET, has_new_votes, running
from tests.support.builds import interpreted_only
from tests.support.live_files import read_each
from tests.support.waiting import until

SOON = Limits(takeover_wait_s=0.1)


def client_of(nodes, key, node=1, **more):
    return FloClient(nodes.endpoint(node), key=key, **more)


def names(nodes, node):
    return sorted(each.name for each in nodes.gate(node).table.keys)


def creation(name, key=None, **more):
    return wire.AccessKeyCreate(name, digest_of((key or new_key()).encode()), wire.WRITE, **more)


async def test_changes_through_all_nodes_at_once_are_in_force_everywhere_when_answered(tmp_path):
    async with running(tmp_path, 3) as nodes:
        wanted = [f"k{n:02d}" for n in range(30)]

        async def create(at):
            answer = await nodes.ask(creation(wanted[at].encode()), node=1 + at % 3)
            assert answer == wire.AccessKeysChanged(True, ())
            assert all(wanted[at] in names(nodes, n) for n in (1, 2, 3))

        # Changes run one at a time, and their time in the queue counts toward the deadline.
        for start in range(0, len(wanted), 6):
            await asyncio.gather(*map(create, range(start, start + 6)))
        assert [names(nodes, n) for n in (1, 2, 3)] == [wanted] * 3
        assert await nodes.remove_key("k00", node=3) == wire.AccessKeysChanged(True, ())
        assert [names(nodes, n) for n in (1, 2, 3)] == [wanted[1:]] * 3
        first = await nodes.ask(wire.AccessKeyList(limit=20))
        rest = await nodes.ask(wire.AccessKeyList(first.keys[-1].name))
        assert [each.name.decode() for each in (*first.keys, *rest.keys)] == wanted[1:]
        assert (first.more, rest.more) == (True, False)
        newest = await nodes.ask(wire.AuditRead(limit=1))
        older = await nodes.ask(wire.AuditRead(newest.cursor))
        assert (newest.records[0].action, newest.records[0].node) == ("key.remove", 3)
        assert (sorted(each.name for each in older.records), older.cursor) == (wanted, None)
        status = await nodes.nodes[1].client().cluster_status()
        assert [each["partition"] for each in status["partitions"]] == [0, 1]


async def test_a_node_that_was_away_is_named_and_refuses_the_key_from_its_return_on(tmp_path):
    async with running(tmp_path, 3) as nodes:
        key = await nodes.create_key("web")
        await nodes.stop(3)
        assert (await nodes.remove_key("web")).unconfirmed == (3,)
        await nodes.start(3)
        caller = nodes.gate(3).enter("flo", ConnectionOrigin("10.0.0.1"))
        while (refusal := caller.present(key.encode())) is None:
            assert caller.refuse_right(wire.READ, b"default", "get") is refusals.KEYS_BEHIND
            await asyncio.sleep(0)
        assert refusal in (refusals.WRONG_KEY, refusals.KEYS_BEHIND)
        await until(lambda: not nodes.gate(3).is_behind)
        assert (await nodes.remove_key("web")).unconfirmed == ()


@pytest.mark.extended
async def test_keys_hold_without_a_majority_a_state_or_a_disk(tmp_path):
    async with running(tmp_path, 3) as nodes:
        key = await nodes.create_key("web")
        await nodes.stop_all()
        shutil.rmtree(tmp_path / "node-1" / "state" / str(CONTROL))
        await nodes.start(1)
        assert (nodes.gate(1).is_closed, names(nodes, 1)) == (True, ["web"])
        shutil.rmtree(tmp_path / "node-2")
        (tmp_path / "node-3" / "keys.json").write_text("{")
        await nodes.start(3)
        assert nodes.gate(3).is_closed
        await nodes.start(2)
        await until(lambda: names(nodes, 2) == ["web"] and has_new_votes(nodes.nodes[2]))
        await nodes.stop(1)
        await nodes.create_key("other", node=2)
        async with client_of(nodes, key, 2) as client:
            await client.kv.put("k", b"v")
        files = read_each(filter(Path.is_file, tmp_path.rglob("*")), Path.read_bytes)
        assert files
        assert not [path for path, data in files.items() if key.encode() in data]


async def test_a_removal_waits_for_the_calls_that_were_let_in_before(tmp_path):
    async with running(tmp_path) as nodes:
        await nodes.create_key("web")
        parts, held = nodes.nodes[1]._core._parts, []
        data = [each.group for each in parts.partitions.values()]
        await until(lambda: all(each.is_ready for each in data))
        for partition in parts.partitions.values():
            partition.takes_part = False  # So calls are parked.
        parts.dispatcher.open_session(0, 1, None, held.append)
        removal = asyncio.create_task(nodes.remove_key("web"))
        await until(lambda: not names(nodes, 1))
        for partition in parts.partitions.values():
            assert held or not removal.done()
            partition.takes_part = True
        await removal
        assert held


@pytest.mark.parametrize("keeps_open", [False, True])
@pytest.mark.extended(after=1)
async def test_queued_changes_of_a_caller_that_has_left_end_with_its_key(tmp_path, keeps_open):
    async with running(tmp_path, 3) as nodes:
        key = await nodes.create_key("leaver", "admin", keeps_open=keeps_open)
        caller, answers = nodes.gate(2).enter("flo", ConnectionOrigin("10.0.0.1")), []
        caller.present(key.encode())
        for number in range(500):
            body = creation(b"k%d" % number, keeps_open=True)
            nodes.nodes[2]._core.router.run(
                ClientRequest(body, PATIENT, ProtocolLimits(), caller), answers.append
            )
        caller.leave()
        await nodes.remove_key("leaver")
        newest = (await nodes.ask(wire.AuditRead(limit=1))).records[0]
        await until(lambda: len(answers) == 500)
        assert (await nodes.ask(wire.AuditRead(limit=1))).records[0] == newest


@pytest.mark.extended
async def test_a_node_that_joins_has_the_keys_before_it_serves(tmp_path):
    async with running(tmp_path) as nodes:
        await nodes.create_key("web")
        with HeldPorts(2) as ports:
            listen, peer = (f"127.0.0.1:{each}" for each in ports.numbers)
            first = nodes.nodes[1].config.peer_listen
            config = NodeConfig(
                tmp_path / "new", listen=listen, peer_listen=peer, join=first, secret=SECRET
            )
            await join(config)
            await nodes.stop(1)
            async with Node(config):
                table = load_keys(config.data_dir)
                assert (table.is_closed, [each.name for each in table.keys]) == (True, ["web"])
                with pytest.raises(UnauthorizedError):
                    await FloClient(listen).connect()


async def test_a_node_without_partitions_loses_its_disk_and_keys_can_change_again(tmp_path):
    async with running(tmp_path, 3, partition_count=1, replication=1, limits=SOON) as nodes:
        await nodes.create_key("web")
        await nodes.stop(2)
        shutil.rmtree(tmp_path / "node-2")
        await nodes.start(2)
        await until(lambda: names(nodes, 2) == ["web"])
        await nodes.remove_key("web")
        await until(lambda: not names(nodes, 2))


async def test_whoever_closes_the_cluster_or_removes_their_own_key_gets_the_answer(tmp_path):
    async with running(tmp_path) as nodes:
        async with client_of(nodes, None) as client:
            key = (await client.keys.create("ops", "admin")).key
            with pytest.raises(UnauthorizedError):
                await client.kv.get("k")
        async with client_of(nodes, key) as client:
            await client.keys.remove("ops")
            with pytest.raises(UnauthorizedError):
                await client.kv.get("k")
        assert nodes.gate().is_closed, "also without keys"
        async with client_of(nodes, ROOT_KEY) as client:
            await client.keys.require(False)
        async with client_of(nodes, None) as client:
            assert await client.kv.get("k") is None


async def test_the_audit_has_what_needs_admin_and_no_reads_or_writes(tmp_path):
    async with running(tmp_path) as nodes:
        key = await nodes.create_key("ops", "admin", "shop")
        async with client_of(nodes, key, namespace="shop") as client:
            await client.queue.enqueue("mail\n", b"1")
            await client.queue.purge("mail\n")
            with pytest.raises(UnauthorizedError):
                await client.with_namespace("other").queue.purge("mail")
        purge, creation = (await nodes.ask(wire.AuditRead())).records
        assert purge[1:] == ("ops", "127.0.0.1", "flo", 1, "queue.purge", "shop", "mail\n", "")
        assert creation[5:] == ("key.create", "shop", "ops", "admin")
        (listed,) = (await nodes.ask(wire.AccessKeyList())).keys
        assert listed.used_ms >= listed.created_ms > 0


async def test_mistakes_are_refused_and_repetitions_change_nothing(tmp_path):
    async with running(tmp_path) as nodes:
        key = new_key()
        assert (await nodes.ask(wire.SetAuthRequired(True))).reason is Reason.CONDITION_FAILED
        for _ in range(2):
            answer = await nodes.ask(creation(b"a", key, keeps_open=True))
            assert answer == wire.AccessKeysChanged(False, ())
        for body, words in (
            (creation(b"a"), "exists: remove it"),
            (creation(b"b", key), "under another name"),
            (creation(b"a b"), "not a valid API key name"),
            (creation(b"b", scope=b"flo.engine"), "reserved for the engine"),
            (creation(b"b", scope=b"\x00y"), "namespace"),
            (wire.AccessKeyRemove(b"b"), "there is no key 'b'"),
        ):
            assert words in (await nodes.ask(body)).message
        stranger, answers = nodes.gate().enter("flo", ConnectionOrigin("10.0.0.1")), []
        nodes.nodes[1]._core.router.run(
            ClientRequest(creation(b"c"), None, ProtocolLimits(), stranger), answers.append
        )
        assert answers == [refusals.FIRST_KEY_ELSEWHERE]
        assert await nodes.ask(wire.SetAuthRequired(True)) == wire.AccessKeysChanged(True, ())
        await nodes.remove_key("a")
        await nodes.remove_key("a")
        assert "was removed" in (await nodes.ask(creation(b"a", key))).message
        table = nodes.gate().table
        assert (table.version, table.is_closed, table.keys, len(table.revoked)) == (3, True, (), 1)


@interpreted_only("it replaces a constant")
async def test_the_number_of_keys_is_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(access_calls.wire, "KEYS_MAX", 1)
    async with running(tmp_path) as nodes:
        await nodes.create_key("a")
        assert "remove some" in (await nodes.ask(creation(b"b"))).message
