"""The blocking client against real nodes: every operation, many threads, Ctrl-C, fork and exit."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from textwrap import dedent

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.testing import free_ports
from flo import (
    CallFinished,
    ClientEvent,
    ConflictError,
    ConnectFailed,
    ConnectionFailedError,
    KVIncrOptions,
    NotConnectedError,
    PutOptions,
    ScanOptions,
    WrongLoopError,
)
from flo.jobs._calling import blocking, in_loop
from flo.sync import FloClient
from tests.support.stable_clusters import StableEmbeddedCluster

ROOT = Path(__file__).parents[2]
# Far more than it takes: only for a program that hangs.
TIMEOUT_S = 60


@pytest.fixture(scope="module")
def endpoints() -> Iterator[str]:
    with StableEmbeddedCluster() as cluster:
        yield cluster.endpoints


def run_program(text: str, *arguments: str) -> str:
    """What a program prints that must end well, with warnings as errors."""
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", text, *arguments],
        capture_output=True,
        text=True,
        cwd=ROOT,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert not done.stderr
    return done.stdout


def test_every_operation(endpoints: str) -> None:
    with FloClient(endpoints, namespace="operations") as client:
        stored = client.kv.put("user:7", b"Ada")
        found = client.kv.get("user:7")
        assert found is not None
        assert (found.value, found.version) == (b"Ada", stored.version)
        with pytest.raises(ConflictError):
            client.kv.put("user:7", b"Eve", PutOptions(cas_version=stored.version + 1))
        assert client.kv.get("user:8") is None
        assert client.kv.incr("visits", KVIncrOptions(delta=5)).value == 5
        assert [entry.found for entry in client.kv.mget(["user:7", "user:8"])] == [True, False]
        page = client.kv.scan("", ScanOptions(limit=1))
        rest = client.kv.scan("", ScanOptions(cursor=page.cursor))
        assert page.names + rest.names == ["user:7", "visits"]
        client.kv.touch("user:7", 60_000)
        client.kv.persist("user:7")
        client.kv.expire("user:7", 60_000)
        assert client.kv.exists("user:7")
        assert client.kv.delete("user:7")
        assert not client.kv.exists("user:7")


def test_the_client_tells_how_it_is(endpoints: str) -> None:
    client = FloClient(endpoints)
    assert not client.is_connected
    assert not client.health().connected
    with client:
        assert client.is_connected
        assert client.ping() > 0
        assert client.health().connected
        assert client.cluster_status()["partition_count"]
        client.reconnect()
        client.interrupt()
        client.reconnect()
        assert client.ping() > 0
    client.interrupt()
    with pytest.raises(NotConnectedError):
        client.ping()


def test_a_closed_client_opens_again(endpoints: str) -> None:
    client = FloClient(endpoints, namespace="again")
    for number in range(3):
        assert client.connect() is client
        assert client.connect() is client
        assert client.kv.incr("opened").value == number + 1
        client.close()
        client.close()


def test_views_share_the_connections(endpoints: str) -> None:
    with FloClient(endpoints) as client:
        orders = client.with_namespace("orders")
        with orders as same:
            assert same is orders
            orders.kv.put("1", b"paid")
        assert orders.namespace == "orders"
        assert client.kv.get("1") is None
        found = orders.with_namespace("orders").kv.get("1")
        assert found is not None
    with pytest.raises(NotConnectedError, match="the parent client"):
        orders.kv.get("1")


def test_many_threads_share_a_client(endpoints: str) -> None:
    threads, each = 16, 20
    with FloClient(endpoints, namespace="threads") as client, ThreadPoolExecutor(threads) as pool:

        def work(number: int) -> list[int]:
            client.kv.put(f"key-{number}", str(number).encode())
            return [client.kv.incr("counter").value for _ in range(each)]

        answers = [value for values in pool.map(work, range(threads)) for value in values]
        found = client.kv.mget([f"key-{number}" for number in range(threads)])
    assert sorted(answers) == list(range(1, threads * each + 1))
    assert [entry.value for entry in found] == [str(n).encode() for n in range(threads)]


def test_close_in_another_thread_ends_a_call(endpoints: str) -> None:
    with FloClient(endpoints, namespace="closing") as client, ThreadPoolExecutor(4) as pool:

        def use() -> None:
            while True:
                client.kv.incr("counter")

        users = [pool.submit(use) for _ in range(4)]
        client.kv.put("a", b"1")
        client.close()
        for user in users:
            with pytest.raises(NotConnectedError):
                user.result()


def test_a_failed_connect_leaves_nothing_behind() -> None:
    (port,) = free_ports(1)
    before = threading.active_count()
    with pytest.raises(ConnectionFailedError, match=str(port)):
        FloClient(f"127.0.0.1:{port}").connect()
    assert threading.active_count() == before


def test_ctrl_c_ends_a_wait_for_the_cluster() -> None:
    (port,) = free_ports(1)

    def interrupt(event: ClientEvent) -> None:
        if isinstance(event, ConnectFailed):
            os.kill(os.getpid(), signal.SIGINT)

    client = FloClient(f"127.0.0.1:{port}", observer=interrupt)
    before = threading.active_count()
    with pytest.raises(KeyboardInterrupt):
        client.reconnect(timeout=600)
    assert threading.active_count() == before


def test_an_observer_must_not_make_blocking_calls(endpoints: str) -> None:
    errors: list[Exception] = []

    def observe(event: ClientEvent) -> None:
        if isinstance(event, CallFinished):
            try:
                client.kv.get("a")
            except WrongLoopError as error:
                errors.append(error)

    with FloClient(endpoints, observer=observe) as client:
        client.kv.get("a")
    assert errors


async def test_it_is_refused_where_it_would_stop_an_event_loop(endpoints: str) -> None:
    with pytest.raises(WrongLoopError, match=r"asyncio\.to_thread"):
        FloClient(endpoints).connect()
    client = await asyncio.to_thread(FloClient(endpoints).connect)
    with pytest.raises(WrongLoopError):
        client.kv.get("a")
    assert await asyncio.to_thread(client.kv.get, "nothing") is None
    await asyncio.to_thread(client.close)


@pytest.fixture(scope="module")
def node():
    with LocalCluster(nodes=1, partitions=2) as cluster:
        yield cluster.endpoints


_FORKING = """
import gc, multiprocessing, os, sys, threading, warnings
import flo
from flo.sync import FloClient

warnings.simplefilter("ignore", DeprecationWarning)  # newer Pythons warn of forks beside threads
ends = []


def observe(event):
    if isinstance(event, flo.Disconnected):
        ends.append(event)


def in_child(work):
    sys.stdout.flush()
    if not (child := os.fork()):
        work()
        gc.collect()
        client.close()
        sys.exit(0)  # With all finalizers, and through the parent's blocks.
    assert os.waitpid(child, 0)[1] == 0


def error_of(work):
    try:
        work()
    except flo.FloError as error:
        return type(error).__name__


client = FloClient(sys.argv[1], namespace=sys.argv[2], timeout_ms="50s", observer=observe)
client.connect()
"""


def run_forking(text, node, namespace):
    """The lines that it prints. The parent must keep its connections."""
    end = "\nclient.ping()\nassert not ends, ends\nclient.close()"
    return run_program(_FORKING + dedent(text) + end, node, namespace).splitlines()


@pytest.mark.extended
def test_a_forked_child_reconnects_with_a_session_of_its_own(node):
    # In the parent's session, the second child would get the stored answer of the first.
    program = """
        kv, view = client.kv, client.with_namespace(sys.argv[2])
        print(kv.incr("n").value)
        in_child(lambda: print(client.is_connected, kv.incr("n").value, client.is_connected))
        in_child(lambda: print(client.interrupt(), view.kv.incr("n").value))
        in_child(lambda: in_child(lambda: print(kv.incr("n").value)))
        in_child(lambda: print(client.connect().kv.incr("n").value))
        in_child(lambda: print(client.close(), error_of(client.ping)))
        print(kv.incr("n").value)
    """
    printed = run_forking(program, node, "fork")
    assert printed == ["1", "False 2 True", "None 3", "4", "5", "None NotConnectedError", "6"]


@pytest.mark.extended
def test_a_child_exits_cleanly_after_its_parent_has_looked_up_a_name(node):
    by_name = node.replace("127.0.0.1", "localhost")
    assert by_name != node
    assert run_forking("in_child(lambda: print('idle'))", by_name, "named") == ["idle"]


@pytest.mark.extended
def test_a_client_that_was_closed_before_the_fork_stays_closed(node):
    program = """
        closed = FloClient(sys.argv[1]).connect()
        closed.close()
        in_child(lambda: print(error_of(closed.ping), error_of(FloClient(sys.argv[1]).ping)))
    """
    assert run_forking(program, node, "closed") == ["NotConnectedError NotConnectedError"]


@pytest.mark.extended
def test_forks_while_other_threads_call(node):
    program = """
        def add(_=None):
            client.entities.append("one", "added")
            return client.kv.incr("n").value

        def use():
            while not stop.is_set():
                seen.append(add())

        stop, seen = threading.Event(), [add()]
        threads = [threading.Thread(target=use) for _ in range(4)]
        for thread in threads:
            thread.start()
        with multiprocessing.get_context("fork").Pool(2, maxtasksperchild=1) as pool:
            seen += pool.map(add, range(10), chunksize=1)
        stop.set()
        for thread in threads:
            thread.join()
        print(sorted(seen) == list(range(1, len(seen) + 1)))
    """
    assert run_forking(program, node, "busy") == ["True"]


@pytest.mark.extended
def test_a_forked_child_leaves_locks_transactions_and_messages_to_its_parent(node):
    program = """
        client.queue.enqueue("q", b"1")
        messages = client.queue.consume("q")
        next(messages)

        def child():
            print(error_of(lock.check), lock.acquire(), error_of(txn.commit))
            print(error_of(lambda: next(messages)))

        def child_that_ends():
            client.ping()
            messages.close()
            print(lock.release())

        with client.lock("l", "10m", wait=0) as lock, client.kv.begin("k") as txn:
            txn.put("k", b"1")
            for work in (child, child_that_ends):
                if not (pid := os.fork()):
                    work()
                    sys.stdout.flush()
                    os._exit(0)
                os.waitpid(pid, 0)
            print(client.lock("l", wait=0).acquire(), client.kv.get("k"))
            print(client.queue.dequeue("q", 1).messages, flush=True)
            txn.commit()
        messages.close()
        in_child(lambda: print(lock.acquire(), lock.release()))
    """
    assert run_forking(program, node, "held") == [
        *("LockLostError False WrongLoopError", "WrongLoopError", "False"),
        *("False None", "[]", "True True"),
    ]


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.extended
def test_a_forked_child_does_not_keep_its_parents_connections_open(node):
    program = """
        def connections():
            with open("/proc/self/net/tcp") as table:
                tcp = {f"socket:[{line.split()[9]}]" for line in table}
            links = [each.path for each in os.scandir("/proc/self/fd")]
            return len(tcp & {os.path.basename(os.path.realpath(each)) for each in links})

        print(connections())
        in_child(lambda: print(connections()))
    """
    in_parent, in_child = map(int, run_forking(program, node, "sockets"))
    assert in_child < in_parent


def test_a_client_from_the_environment_connects_at_first_use(node, monkeypatch):
    monkeypatch.setenv("FLO_HOST", node)
    monkeypatch.setenv("FLO_NAMESPACE", "lazy")
    uses = [
        lambda client: client.kv.incr("n"),
        lambda client: client.with_namespace("other").kv.get("n"),
        lambda client: list(client.export("lazy")),
        lambda client: client.kv.resume(client.kv.begin("k").id).rollback(),
        lambda client: client.subscribe("order.*").__enter__(),
        lambda client: client.lock("l", ttl=1).acquire(),
        lambda client: client.queue.enqueue("q", b"1"),
        lambda client: next(client.queue.consume("q")),
    ]
    for use in uses:
        client = FloClient.from_env()
        assert not client.is_connected
        use(client)
        assert client.is_connected
        client.close()
        with pytest.raises(NotConnectedError):
            client.ping()
    client = FloClient.from_env()
    with ThreadPoolExecutor(8) as pool:
        counts = pool.map(lambda _: client.kv.incr("n").value, range(8))
        assert sorted(counts) == list(range(2, 10))
    client.close()


def test_a_first_use_that_fails_is_tried_again(monkeypatch):
    (port,) = free_ports(1)
    monkeypatch.setenv("FLO_HOST", f"127.0.0.1:{port}")
    client = FloClient.from_env(timeout_ms=50)
    before = threading.active_count()
    for _ in range(2):
        with pytest.raises(ConnectionFailedError, match=str(port)):
            client.kv.get("a")
    assert threading.active_count() == before


@pytest.mark.extended
def test_a_program_with_a_module_level_client_forks_and_ends_without_a_warning(node):
    program = """
        import os, sys, warnings
        os.environ.update(FLO_HOST=sys.argv[1], FLO_NAMESPACE="module")
        warnings.simplefilter("ignore", DeprecationWarning)
        from flo.sync import FloClient

        client = FloClient.from_env()
        for _ in range(2):  # Before and after the parent's first use.
            if not os.fork():
                sys.exit(print(client.kv.incr("n").value))
            os.wait()
            print(client.kv.incr("n").value, flush=True)
    """
    assert run_program(dedent(program), node).split() == ["1", "2", "3", "4"]


_EXIT = """
import sys, threading
from flo.sync import FloClient

client = FloClient(sys.argv[1], namespace="exit").connect()
begun = threading.Event()

def use():
    while True:
        client.kv.incr("counter")
        begun.set()

for _ in range(4):
    threading.Thread(target=use, daemon=True).start()
begun.wait()
print("done")
"""


@pytest.mark.extended
def test_a_program_ends_though_its_client_is_open_and_busy(endpoints: str) -> None:
    program = "import warnings; warnings.simplefilter('ignore', ResourceWarning)\n" + _EXIT
    assert run_program(program, endpoints) == "done\n"


@pytest.mark.extended
@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_a_child_has_its_own_sockets_also_without_pythons_fork_hooks(node, fork):
    program = f"""
        import ctypes, os, sys, threading, warnings
        from flo.sync import FloClient

        warnings.simplefilter("ignore", DeprecationWarning)
        client = FloClient(sys.argv[1], timeout_ms="50s").connect()
        count = lambda: print([client.kv.incr({fork!r}).value for _ in range(30)][-1], flush=True)
        count()
        # Python itself needs its hooks if another thread waits for the interpreter's lock.
        parked, forked = os.pipe(), threading.Event()
        park = lambda: ctypes.PyDLL(None).write(parked[1], b"1", 1) and forked.wait()
        sys.setswitchinterval(60)
        client._runner._thread._loop.call_soon_threadsafe(park)
        os.read(parked[0], 1)
        if not {fork}():
            count()
            client.close()
            os._exit(0)
        forked.set()
        os.wait()
        count()
        client.close()
    """
    assert run_program(dedent(program), node).split() == ["30", "60", "90"]


@pytest.mark.extended
def test_a_call_at_the_end_of_the_interpreter_does_not_hang(node):
    program = """
        import os, sys, warnings
        from flo.sync import FloClient

        class Late:
            def __del__(self, ping=FloClient(sys.argv[1]).connect().ping, write=os.write):
                try:
                    ping()
                except Exception as error:
                    write(1, type(error).__name__.encode())

        warnings.simplefilter("ignore")
        late = Late()
    """
    assert run_program(dedent(program), node) == "NotConnectedError"


async def test_the_cell_of_a_notebook_may_block(endpoints):
    kernel = {"__name__": "ipykernel.kernelbase"}
    exec("async def dispatch(cell): return cell()", kernel)

    def cell():
        with FloClient(endpoints, namespace="notebook") as client:
            return client.kv.incr("n").value, blocking(asyncio_is_hidden())

    async def asyncio_is_hidden():
        return not in_loop()

    assert await asyncio.create_task(kernel["dispatch"](cell)) == (1, True)
