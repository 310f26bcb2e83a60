"""What the Redis load makes of errors, and how it behaves on somebody's cluster."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.load import LoadContext
from bench.chaos.loads import redis
from bench.chaos.loads.redis_link import NoRetryRedisConnection
from bench.chaos.result import CheckStatus
from bench.chaos.waiting import eventually
from cluster.held_ports import HeldPorts
from tests.access.certificates import Authority
from tests.access.kit import ROOT_KEY
from tests.access.tls_kit import served

WRITE = [("INCR", "n")]
MULTI = [("MULTI",), *WRITE, ("EXEC",)]


async def outcome_after(replies: bytes, commands: list[tuple[str, ...]]) -> OpOutcome:
    """The server hangs up after `replies`. It must get one copy."""
    got: list[list[bytes]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while head := await reader.readline():
            got.append([(await reader.readline()).strip() for _ in range(2 * int(head[1:]))][1::2])
            if got[-1][0] in (b"CLIENT", b"SELECT"):
                writer.write(b"+OK\r\n")
            elif got[-1][0] == commands[-1][0].encode():
                writer.write(replies)
                break
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        link = NoRetryRedisConnection(
            ClientConnectSettings(f"127.0.0.1:{server.sockets[0].getsockname()[1]}"), 1, 60
        )
        try:
            outcome, _ = await link.call(commands)
        finally:
            await link.close()
    assert got.count([b"INCR", b"n"]) == 1
    return outcome


@pytest.mark.parametrize(
    ("replies", "commands", "outcome"),
    [
        (b":1\r\n", WRITE, OpOutcome.OK),
        (b"-LOADING not run: no leader\r\n", WRITE, OpOutcome.FAILED),
        (b"-TRYAGAIN not run: no leader\r\n", WRITE, OpOutcome.FAILED),
        (b"-MISCONF not run: the disk is full\r\n", WRITE, OpOutcome.FAILED),
        (b"-ERR script ran too long\r\n", WRITE, OpOutcome.FAILED),
        (b"-ERR outcome unknown: this copy did not run: expired\r\n", WRITE, OpOutcome.UNKNOWN),
        (b"", WRITE, OpOutcome.UNKNOWN),
        (b"+OK\r\n+QUEUED\r\n-LOADING not run: no leader\r\n", MULTI, OpOutcome.FAILED),
        (b"+OK\r\n-LOADING not run: no leader\r\n", MULTI, OpOutcome.UNKNOWN),
        (b"+OK\r\n+QUEUED\r\n", MULTI, OpOutcome.UNKNOWN),
    ],
)
async def test_a_reply_tells_the_outcome(
    replies: bytes, commands: list[tuple[str, ...]], outcome: OpOutcome
) -> None:
    assert await outcome_after(replies, commands) is outcome


@pytest.mark.parametrize(
    "reply", [b"-WRONGTYPE no\r\n", b"-NOAUTH no\r\n", b"-NOPERM no\r\n", b"*1\r\n-ERR no\r\n"]
)
async def test_other_errors_are_findings(reply: bytes) -> None:
    with pytest.raises(AssertionError, match="node 1 replied"):
        await outcome_after(reply, WRITE)


async def test_a_command_that_was_never_sent_has_not_run() -> None:
    with HeldPorts(1) as held:
        link = NoRetryRedisConnection(ClientConnectSettings(f"127.0.0.1:{held.numbers[0]}"), 1, 60)
        assert await link.call(WRITE) == (OpOutcome.FAILED, None)


async def test_it_leaves_a_cluster_with_tls_as_it_found_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(redis, "_GENERATION_CALLS", 5)
    monkeypatch.setattr(redis, "_KEPT", 1)
    clients = Authority(tmp_path / "clients")
    own = clients.client()
    async with served(tmp_path, client_ca=clients.path, access="required") as node:
        files = map(str, (node.authority.path, own.certificate, own.key))
        reach = ClientConnectSettings(node.nodes.endpoint(), "guest", ROOT_KEY, True, *files)
        async with reach.client(60_000) as client:
            await client.kv.put("theirs", b"")
            cluster = SimpleNamespace(reach=reach, partitions=1, directory=tmp_path)
            load = redis.RedisLoad(LoadContext(cluster, seed=1))

            async def has_deleted() -> bool:
                return any(each.is_deleted for each in load._all)

            async with asyncio.TaskGroup() as group:
                group.create_task(load.work())
                await load.more()
                await eventually("old keys are deleted", has_deleted)
                load.scene.healed.set()
            assert (await client.kv.scan("")).names == ["theirs"]
    assert {each.status for each in load.judge(has_ended=True)} == {CheckStatus.GOOD}
