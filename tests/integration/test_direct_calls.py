"""Blocking calls in their caller's thread have the results and guarantees of all others."""

import asyncio
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from random import Random

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import flo
from bench.harness.local_cluster import LocalCluster
from cluster.testing import free_ports
from flo._rpc import direct_calls, direct_pool
from flo._rpc.direct_socket import DirectSocket
from flo._rpc.sessions import Session
from flo._rpc.tracing import CallTracer
from flo.sync import FloClient
from flo.sync._runner import LoopThread
from scripts.generate_sync import DIRECT
from tests.access.certificates import Authority
from tests.access.kit import ROOT_KEY, running
from tests.integration.cutting_proxy import CuttingProxy
from tests.support.waiting import until_sync


@pytest.fixture(scope="module")
def proxied():
    """A node that tells clients the address of a proxy."""
    (port,) = free_ports(1)
    with LocalCluster(1, 1, advertised_ports={1: port}) as cluster:
        thread, proxy = LoopThread(), CuttingProxy(port, cluster.client_ports[1], Random(1))
        thread.run(proxy.__aenter__())
        proxy.cut = lambda: thread._loop.call_soon_threadsafe(proxy.cut_all)
        proxy.endpoint = f"127.0.0.1:{port}"
        yield proxy
        thread.run(proxy.__aexit__(None, None, None))
        thread.stop()


@pytest.fixture
def client(proxied):
    with FloClient(proxied.endpoint, timeout_ms="50s") as opened:
        opened.kv.delete("n")
        until_direct(lambda: opened.kv.delete("n"))
        yield opened


def is_direct(call):
    hops, run = [], LoopThread.run
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LoopThread, "run", lambda *given: hops.append(1) or run(*given))
        call()
    return not hops


def until_direct(call, what=None):
    until_sync(lambda: is_direct(call), what, pause_s=0)


def sockets_of(client):
    return sum(len(pool._open) for pool in list(client._wrapped._link._direct._pools.values()))


def with_fault(call, *, before=lambda: None, after=lambda: None):
    """Repeats the call until it is sent directly, between these two. Returns all results."""
    send, results, sent = DirectSocket.send, [], []

    def faulty(*given):
        if asyncio._get_running_loop() is not None:
            return send(*given)
        before()
        sent.append(send(*given))
        after()
        return sent[-1]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DirectSocket, "send", faulty)
        until_sync(lambda: results.append(call()) or sent)
    return results


def deafen(proxy, keep=()):
    for link in set(proxy._links) - set(keep):
        link.deaf = True


def test_every_listed_method_can_end_without_the_event_loop(client):
    @flo.App(edition=2).function()
    async def job(ctx):
        return None

    client.kv.put("k", {"a": 1})
    first = [client.stream.append("s", b"1").id]
    client.stream.group_create("s", "g")
    given = {
        "FloClient": (client, {"start": (job,)}, None),
        "KVOperations": (
            client.kv,
            {"put": ("k", {}), "mget": (["k"],), "json_set": ("k", "$.a", b"1")}
            | dict.fromkeys(("expire", "touch"), ("k", "1h"))
            | dict.fromkeys(("counter", "incr", "delete", "json_del"), ("n",)),
            ("k",),
        ),
        "QueueOperations": (
            client.queue,
            {"enqueue": ("q", b"1"), "info": ("q",), "peek": ("q",)},
            ("q", [1]),
        ),
        "StreamOperations": (
            client.stream,
            {"append": ("s", b"1"), "info": ("s",), "read": ("s",)},
            ("s", "g", first),
        ),
    }
    for kind, names in DIRECT.items():
        owner, special, usual = given[kind]
        for name in names.split():

            def call(method=getattr(owner, name), arguments=special.get(name, usual)):  # noqa: B008
                with suppress(flo.ServerError):
                    method(*arguments)

            until_direct(call, name)


def test_large_values_and_refusals(client):
    for size in (0, 15_000, 70_000, 900_000):
        with_fault(lambda size=size: client.kv.put("large", b"x" * size))
        assert with_fault(lambda: client.kv.get("large"))[-1].value == b"x" * size
    assert with_fault(lambda: client.kv.get("missing"))[-1] is None
    with pytest.raises(flo.ConflictError) as refused:
        client.kv.put("large", b"", cas_version=1 << 50)
    assert refused.value.outcome == "not_applied"


def test_a_late_response_is_awaited_without_a_second_attempt(proxied, monkeypatch):
    monkeypatch.setattr(direct_calls, "PATIENCE_S", 0)
    once = flo.RetryPolicy(max_attempts=1)
    with FloClient(proxied.endpoint, retry=once, timeout_ms="50s") as client:
        counts = [n for _ in range(20) for n in with_fault(lambda: client.kv.incr("late").value)]
    assert counts == list(range(1, len(counts) + 1))


@pytest.mark.nightly
def test_a_socket_that_the_network_has_forgotten_is_given_up(proxied):
    with FloClient(proxied.endpoint, timeout_ms="50s") as client:
        main = set(proxied._links)
        counts = with_fault(lambda: client.kv.incr("f").value, before=lambda: deafen(proxied, main))
    assert counts == list(range(1, len(counts) + 1))


@pytest.mark.parametrize(
    ("end", "error"),
    [
        ("health", flo.RequestTimeoutError),
        ("close", flo.NotConnectedError),
        ("interrupt", flo.UnexpectedEofError),
    ],
)
def test_a_write_without_a_response_has_an_unknown_outcome(client, proxied, end, error):
    with pytest.raises(error) as ended:
        with_fault(
            lambda: client.kv.incr("n", timeout_ms=500 if end == "health" else None),
            before=lambda: deafen(proxied),
            after=getattr(client, end),
        )
    assert ended.value.outcome == "unknown"


@contextmanager
def counting(client, threads=4):
    """Yields a function that waits for progress. In the end, each increment has counted once."""
    seen, stop = [], threading.Event()

    def add():
        while not stop.is_set():
            seen.append(client.kv.incr("n").value)

    def go_on():
        goal = len(seen) + 40
        until_sync(lambda: (len(seen) > goal and sockets_of(client)) or any(e.done() for e in adds))

    with ThreadPoolExecutor(threads) as pool:
        adds = [pool.submit(add) for _ in range(threads)]
        try:
            go_on()
            yield go_on
        finally:
            stop.set()
    for each in adds:
        each.result()
    assert sorted(seen) == list(range(1, client.kv.counter("n") + 1))


def test_a_counter_is_exact_through_lost_responses(client, proxied):
    with counting(client) as go_on:
        goal = proxied.lost_answer_bytes + 1000
        while proxied.lost_answer_bytes < goal:
            proxied.cut()
            go_on()


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("rounds", [1, 6])
def test_a_counter_is_exact_through_freezes_and_kills(rounds):
    with (
        LocalCluster(3, 1) as cluster,
        FloClient(cluster.endpoints, timeout_ms="50s") as client,
        counting(client) as go_on,
    ):
        for _ in range(rounds):
            with cluster.frozen(leader_of(client)):
                go_on()
            go_on()
            cluster.kill(leader := leader_of(client))
            go_on()
            cluster.start(leader)


def leader_of(client):
    return until_sync(lambda: client.cluster_status()["partitions"][0]["leader"])


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("raised", [KeyboardInterrupt, TimeoutError])
def test_an_interrupt_at_any_moment_ends_only_its_call(client, raised):
    """Python runs signal handlers where functions begin and where calls of C end."""
    count, moment, was_hit = 0, 0, True

    def interrupt(frame, event, _):
        nonlocal left, was_hit
        if frame.f_code is LoopThread.run.__code__:
            sys.setprofile(None)
            was_hit = None
        elif event in ("call", "c_return") and "/_rpc/" in frame.f_code.co_filename:
            left -= 1
            if left < 0:
                was_hit = True
                raise raised

    while was_hit is not False:
        left, was_hit, ended = moment, False, False
        with suppress(raised):
            sys.setprofile(interrupt)
            client.kv.incr("n")
            sys.setprofile(None)
            ended = True
        assert ended != bool(was_hit)
        before, count = count, client.kv.incr("n").value
        assert count - before in ((2,) if ended else (1, 2))
        session = client._wrapped._link.caller.sessions.current(0)
        assert session.floor == session.latest + 1
        moment += bool(was_hit)
    assert moment > 20


def test_ctrl_c_ends_a_wait_for_the_response(client, proxied):
    with pytest.raises(KeyboardInterrupt):
        with_fault(lambda: client.kv.get("n"), after=lambda: signal.raise_signal(signal.SIGINT))
    assert client.kv.incr("n").value == 1
    assert client.kv.counter("n") == 1


@pytest.mark.nightly
def test_a_thousand_threads_share_a_few_sockets_and_one_session(client, proxied):
    sessions = client._wrapped._link.caller.sessions
    session, barrier = sessions.current(0), threading.Barrier(1000)

    def add(_):
        barrier.wait()
        return client.kv.incr("n").value, sockets_of(client)

    with ThreadPoolExecutor(1000) as pool:
        counts, sockets = zip(*pool.map(add, range(1000)), strict=True)
    assert sorted(counts) == list(range(1, 1001))
    assert max(sockets) <= direct_pool.SOCKETS_MAX
    assert sessions.current(0) is session
    client.close()
    until_sync(lambda: not proxied._links)


def test_unused_sockets_are_closed(proxied, monkeypatch):
    monkeypatch.setattr(direct_pool, "IDLE_S", 0.2)
    with FloClient(proxied.endpoint) as client:
        until_direct(lambda: client.kv.get("n"))
        until_sync(lambda: len(proxied._links) == 1)


def test_the_floor_of_a_shared_session_passes_no_open_write():
    session = Session(1)

    def switch(*_):
        threading.Event().wait(1e-6)
        return switch

    def write(_):
        sys.settrace(switch)
        sequence = session.begin()
        assert session.floor <= sequence
        session.end(sequence)
        sys.settrace(None)
        return sequence

    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(write, range(500))) == list(range(1, 501))
    assert session.floor == 501


def test_another_cluster_at_the_same_address_gets_no_call(proxied, monkeypatch):
    refused, close = [], DirectSocket.close
    with LocalCluster(1, 1) as other, FloClient(proxied.endpoint) as client:
        monkeypatch.setattr(DirectSocket, "close", lambda self: refused.append(close(self)))
        monkeypatch.setattr(proxied, "_node_port", other.client_ports[1])
        client.kv.put("ours", b"1")
        until_sync(lambda: client.kv.get("ours").value and refused)
        assert not sockets_of(client)


async def test_tls_and_api_keys(tmp_path):
    authority = Authority(tmp_path)
    context = authority.client_context(authority.client())

    def use(endpoint):
        with FloClient(endpoint, tls=context, key=ROOT_KEY) as admin:
            key = admin.keys.create("reader", "read").key
            until_direct(lambda: admin.kv.put("k", b"x" * 10_000))
            admin.kv.put("k", b"x" * 200_000)
            with FloClient(endpoint, tls=context, key=key) as reader:
                assert with_fault(lambda: reader.kv.get("k"))[-1].value == b"x" * 200_000
                admin.keys.remove("reader")
                with pytest.raises(flo.UnauthorizedError):
                    until_sync(lambda: not reader.kv.exists("k"))

    tls = authority.server().config(client_ca=authority.path)
    async with running(tmp_path, tls=tls, access="required") as nodes:
        await asyncio.to_thread(use, nodes.endpoint())


def test_a_direct_call_has_its_span(proxied, monkeypatch):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    tracer = provider.get_tracer("test")
    monkeypatch.setattr("flo._rpc.lifecycle.find_tracer", lambda _: CallTracer(tracer))
    with FloClient(proxied.endpoint) as client, tracer.start_as_current_span("view") as view:
        until_direct(lambda: client.kv.put("k", b"1"))
        span = exporter.get_finished_spans()[-1]
    assert (span.name, span.parent.span_id) == ("kv.put default", view.context.span_id)
    assert (span.attributes["flo.attempts"], span.attributes["server.port"]) == (1, proxied.port)
