"""Redis clients that close their connections during long work, at any node."""

import asyncio
import socket
from functools import partial
from hashlib import sha1
from random import Random
from types import SimpleNamespace

import pytest

from cluster.config.node import Limits, NodeConfig
from cluster.monitor.slow_commands import SlowCommandMonitor
from cluster.primitives.redis.replies import bulks
from cluster.primitives.redis.running import ENTRY_WORK_MAX, homes
from cluster.protocols.client_connection import ClientConnection
from cluster.protocols.gateway import Gateway
from cluster.protocols.request_scheduler import RequestScheduler
from cluster.protocols.resp.batcher import CommandBatcher
from cluster.protocols.resp.client import RespServerState
from cluster.protocols.resp.handler import RespHandler
from cluster.protocols.resp.in_flight import InFlightRequests
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.redis import DATABASES
from tests.support.resting import rest_everywhere
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.state.redis_bench import words_of

HOME = homes(4)[DATABASES[0]]
STEPS = 200
SCRIPT = f"for _ = 1, {STEPS} do redis.call('incr', 'n') end"
MANY = ["RPUSH", "many", *range(STEPS)]
LONG = {
    "script": [["EVAL", SCRIPT, 0]],
    "transaction": ["MULTI", *["INCR n"] * STEPS, "EXEC"],
}
PUSHES = {
    "command": lambda job: [f"RPUSH jobs {job}"],
    "transaction": lambda job: ["MULTI", f"RPUSH jobs {job}", "EXEC"],
    "script": lambda job: [["EVAL", "return redis.call('rpush', 'jobs', ARGV[1])", 0, job]],
}


class Socket(asyncio.Transport):
    def __init__(self, gateway):
        super().__init__({"peername": ("127.0.0.1", 50_000)})
        self.replies, self.is_closed = b"", False
        self.connection = ClientConnection(gateway)
        self.connection.connection_made(self)

    def send(self, *commands):
        self.connection.received(b"".join(bulks(words_of(each)) for each in commands))
        return self

    def leave(self, *, resets=False):
        if resets or not self.connection.eof_received():
            self.connection.connection_lost(None)

    def write(self, data):
        self.replies += data

    def get_write_buffer_size(self):
        return 0

    def can_write_eof(self):
        return False

    def is_closing(self):
        return self.is_closed

    def close(self):
        self.is_closed = True

    def pause_reading(self): ...

    def resume_reading(self): ...


class Scene:
    """Node 1 leads, and clients connect to `number`. Long work takes a step with each turn."""

    def __init__(self, number):
        self.cluster = SmallCluster(owners=(1,) * 4, wal_config=WalConfig(segment_bytes=8 << 20))
        self.cluster.nodes[1].forwarding.routes.tokens[2] = 2
        self.partition = self.cluster.nodes[1].partitions[HOME]
        node, clock = self.cluster.nodes[number], self.cluster.clock
        loop = SimpleNamespace(call_soon=node.callbacks.append, time=clock.monotonic)
        in_flight = InFlightRequests(node.dispatcher)
        self.watch = SlowCommandMonitor(in_flight)
        server = RespServerState(NodeConfig("unused", partition_count=4), clock, Random(0))
        handler = partial(
            RespHandler, server, CommandBatcher(node.router, loop.call_soon, in_flight)
        )
        self.gateway = Gateway(node.router, Limits(), loop, serial_handlers={"resp": handler})
        self.gateway.scheduler = RequestScheduler(
            loop, bytes_max=1 << 30, stall_s=30.0, clock=loop.time
        )
        self.ask = Connection(self.cluster, number)
        self.ask("SET n 0")

    def send(self, *commands):
        return Socket(self.gateway).send(*commands)

    def begin(self, *commands):
        client = self.send(*commands)
        self.wait(0.75)
        assert self.partition.leads_long_work
        return client

    def wait(self, seconds):
        cluster = self.cluster
        for _ in range(round(seconds * 8)):
            cluster.clock.advance(1 / 8)
            self.partition.tick()
            for node in cluster.nodes.values():
                node.dispatcher.tick()
                while cluster.on_wire:
                    cluster.step()
                for _ in range(len(node.callbacks)):
                    node.callbacks.popleft()()

    def jobs(self):
        self.cluster.settle()
        room = self.partition._commands._byte_budget
        assert self.partition.unanswered == room.taken == room.large_taken == 0
        return sorted(each.decode() for each in self.ask("LRANGE jobs 0 -1"))


@pytest.fixture(params=[1, 2], ids=["at the leader", "forwarded"])
def scene(request, monkeypatch):
    rest_everywhere(monkeypatch)
    return Scene(request.param)


@pytest.mark.parametrize("push", PUSHES)
@pytest.mark.parametrize("work", LONG)
def test_only_the_last_of_a_clients_attempts_runs(scene, work, push):
    scene.begin(*LONG[work])
    for attempt in range(3):
        client = scene.send(*PUSHES[push](attempt), "PING", "RPUSH jobs later")
        scene.wait(1.25)
        client.leave(resets=attempt == 1)
    scene.send(*PUSHES[push]("last"))
    assert scene.jobs() == ["last"]
    assert int(scene.ask("GET n")) == STEPS


@pytest.mark.parametrize("seed", range(4))
def test_exactly_those_that_close_after_a_second_are_dropped(scene, seed):
    """Those that send together share a call."""
    rng, expected, leaving = Random(seed), [], {}
    scene.begin(*list(LONG.values())[seed % 2])
    for moment in range(12):
        for number in range(rng.randrange(8) if moment < 5 else 0):
            job, stays = f"{moment}-{number}", rng.choice((0, 1, 3, 5, 6, 99))
            client = scene.send(*rng.choice(list(PUSHES.values()))(job))
            leaving.setdefault(moment + stays, []).append(client)
            if stays not in (5, 6):
                expected.append(job)
        for client in leaving.get(moment, ()):
            client.leave()
        scene.wait(0.25)
    assert scene.jobs() == sorted(expected)


def test_a_pause_of_the_node_does_not_drop_what_was_sent_with_the_end(scene):
    scene.begin(*LONG["script"])
    client = scene.send("RPUSH jobs a", "RPUSH jobs b", "PING", "RPUSH jobs c")
    scene.cluster.clock.advance(1.0)
    scene.wait(1 / 8)
    client.leave()
    scene.wait(2)
    assert scene.jobs() == ["a", "b", "c"]
    assert client.replies == b":1\r\n:2\r\n+PONG\r\n:3\r\n"


def test_a_command_behind_a_long_entry_counts_as_queued(scene):
    scene.begin(*LONG["transaction"])
    scene.send("RPUSH jobs a")
    scene.wait(0.5)
    commands = scene.partition._commands
    (deferred,) = commands.deferred.values()
    assert commands.has(*deferred.command[1:3])
    assert commands.give_up()[1] == [deferred.waiter]
    assert commands._byte_budget.taken == 0
    scene.cluster.settle()


def test_another_delay_drops_nothing(scene):
    scene.partition.is_held = True
    client = scene.send("RPUSH jobs a")
    scene.wait(1.25)
    client.leave()
    scene.partition.is_held = False
    scene.cluster.tick()
    assert scene.jobs() == ["a"]


@pytest.mark.parametrize("work", LONG)
def test_a_large_command_with_unread_ones_behind_it_is_dropped(scene, work):
    scene.begin(*LONG[work])
    client = scene.send(*[["RPUSH", "jobs", "x" * 400_000]] * 2)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        client._extra["socket"] = ours
        scene.wait(1.25)
        theirs.close()
        scene.wait(0.25)
        assert scene.jobs() == []


@pytest.mark.parametrize("work", LONG)
def test_no_job_is_taken_for_a_client_that_has_left(scene, work):
    scene.ask("RPUSH jobs a b", "BLPOP jobs 1", "XADD s 1 f v", "XGROUP CREATE s g 0")
    scene.begin(*LONG[work])
    takes = ("BLMOVE jobs taken LEFT LEFT 0", "XREADGROUP GROUP g c STREAMS s >")
    clients = [scene.send(each) for each in takes]
    scene.wait(1.25)
    for client in clients:
        client.leave()
    assert (scene.jobs(), scene.ask("XPENDING s g")[0]) == (["b"], 0)


@pytest.mark.parametrize("work", LONG)
def test_commands_behind_a_dropped_blocking_one_are_dropped(scene, work):
    scene.ask("RPUSH jobs a b", "BLPOP jobs 1")
    scene.begin(*LONG[work])
    client = scene.send("BLPOP jobs 1", "RPUSH jobs later")
    scene.wait(1.25)
    client.leave()
    assert (scene.jobs(), client.replies) == (["b"], b"")


def test_a_take_that_a_long_entry_has_put_off_is_not_repeated_for_nobody(scene):
    scene.ask("XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s 0")
    scene.ask(["SET", "large", bytes(60_000)])
    scene.send("MULTI", *["EXISTS large"] * (ENTRY_WORK_MAX // 14), "INCR n", "EXEC")
    client = scene.send("XREADGROUP GROUP g c STREAMS s >")
    scene.wait(1.5)
    client.leave()
    assert (scene.jobs(), scene.ask("XPENDING s g")[0]) == ([], 0)


def test_a_script_that_has_run_in_the_round_of_a_long_one_is_dropped(scene, monkeypatch):
    """The first slice lasts until two scripts are done."""
    clock, rounds = scene.cluster.clock, scene.partition._rounds
    read = clock.monotonic
    monkeypatch.setattr(clock, "monotonic", lambda: read() + 0.01 * (len(rounds._effects) == 2))
    monkeypatch.setattr("cluster.partition.slices.FIRST_SLICE_S", 0.005)
    first = scene.send(*PUSHES["script"]("dropped"), "GET n")
    scene.send(*PUSHES["script"]("kept"), "GET n")
    scene.send(*LONG["script"], "GET n")
    scene.wait(1.5)
    first.leave()
    assert (scene.jobs(), int(scene.ask("GET n"))) == (["kept"], STEPS)


def test_long_work_itself_ends_without_its_client(scene):
    client = scene.begin(*LONG["script"], "PING", "RPUSH jobs later")
    scene.wait(1)
    client.leave()
    assert (scene.jobs(), int(scene.ask("GET n"))) == ([], STEPS)


@pytest.mark.parametrize("resets", [False, True])
def test_long_reads_of_clients_that_have_left_are_cancelled(scene, resets):
    scene.ask(MANY)
    clients = [scene.begin("LRANGE many 0 -1") for _ in range(6)]
    for client in reversed(clients):
        client.leave(resets=resets)
    scene.wait(0.25)
    assert (scene.partition.leads_long_work, scene.partition.unanswered) == (False, 0)


def test_a_long_read_is_served_to_a_client_that_only_stops_writing(scene):
    scene.ask(MANY)
    client = scene.send("LRANGE many 0 -1")
    client.leave()
    scene.wait(2)
    scene.cluster.settle()
    assert client.replies == bulks(words_of(MANY[2:]))


@pytest.mark.parametrize(
    ("commands", "named"),
    [
        (LONG["script"], f"EVAL {sha1(SCRIPT.encode()).hexdigest()}"),
        (LONG["transaction"], "EXEC"),
        ([["LREM", "many", 0, "secret"]], "LREM many"),
        (["SET a 1", "LREM many 0 secret", "SET b 1"], "LREM many"),
    ],
)
def test_the_command_and_its_client_are_named(scene, caplog, commands, named):
    scene.ask(MANY)
    scene.send("INCR innocent")
    scene.begin("CLIENT SETNAME nightly", *commands).leave()
    scene.wait(3)
    now = scene.cluster.clock.monotonic()
    (found,) = scene.watch.look(now)
    assert (found.name, found.detail) == (named, "127.0.0.1:50000 (nightly)")
    assert caplog.text.count(f"partition {HOME}: {named} of Redis client {found.detail}") == 1
    assert scene.watch.look(now + 600) == ()
    scene.cluster.settle()
