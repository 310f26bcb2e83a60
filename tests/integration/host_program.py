"""A program that uses pysyncobj itself, then Flo, and compares the state of its process.

python -m tests.integration.host_program FOLDER
"""

import asyncio
import faulthandler
import gc
import locale
import logging
import os
import random
import resource
import signal
import socket
import sqlite3
import sys
import threading
import warnings
from contextlib import closing
from types import FunctionType, ModuleType
from urllib.request import ProxyHandler, build_opener

from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplDict
from pysyncobj.dns_resolver import globalDnsResolver

PATIENCE_S = 60
LOGGERS = [logging.getLogger(each) for each in ("", "asyncio", "pysyncobj", "uvicorn.error")]
MODULES = [each for each in sys.modules.values() if isinstance(each, ModuleType)]


def patchable():
    """The functions and classes of the modules that were loaded before Flo, and their methods."""
    for module in MODULES:
        for name, value in list(vars(module).items()):
            if callable(value):
                yield f"{module.__name__}.{name}", value
            if isinstance(value, type):
                for method, code in vars(value).items():
                    if isinstance(code, FunctionType):
                        yield f"{module.__name__}.{name}.{method}", code


def state():
    umask = os.umask(0o22)
    os.umask(umask)
    with closing(sqlite3.connect(":memory:")) as db:
        sqlite_limit = db.execute("PRAGMA hard_heap_limit").fetchall()
    return dict(patchable()) | {
        "loggers": [
            (each.level, each.propagate, each.disabled, each.handlers[:], each.filters[:])
            for each in LOGGERS
        ],
        "logging": (logging.root.manager.disable, logging.getLevelNamesMapping()),
        "signals": [signal.getsignal(each) for each in signal.valid_signals()],
        "blocked signals": signal.pthread_sigmask(signal.SIG_BLOCK, ()),
        "collector": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count(), gc.callbacks[:]),
        "loop policy": asyncio.events._event_loop_policy,
        "limits": [
            resource.getrlimit(getattr(resource, name))
            for name in dir(resource)
            if name.startswith("RLIMIT_")
        ],
        "process": (dict(os.environ), os.getcwd(), umask, os.nice(0)),
        "imports": (sys.path[:], sys.meta_path[:], sys.getdlopenflags()),
        "interpreter": (sys.getswitchinterval(), sys.getrecursionlimit(), threading.stack_size()),
        "tracing": (sys.gettrace(), sys.getprofile()),
        "streams": (sys.stdin, sys.stdout, sys.stderr, sys.stdout.encoding),
        "warnings": warnings.filters[:],
        "locale": locale.setlocale(locale.LC_ALL),
        "socket timeout": socket.getdefaulttimeout(),
        "random numbers": hash(random.getstate()),
        "SQLite's memory": sqlite_limit,
        "pysyncobj's resolver": vars(globalDnsResolver()).copy(),
    }


def compare(before, when):
    now = state()
    changed = [name for name, value in before.items() if now.get(name) != value]
    assert not changed, f"{when}: {changed}"


def replicate():
    values = ReplDict()
    own = SyncObj(
        "127.0.0.1:0", [], SyncObjConf(raftMinTimeout=0.31, raftMaxTimeout=0.32), [values]
    )
    try:
        values.set("key", 1, sync=True, timeout=PATIENCE_S)
        assert values["key"] == 1
    finally:
        own.destroy_synchronous()


def use_blocking_client(endpoint):
    from flo.sync import FloClient

    with FloClient(endpoint) as client:
        assert client.kv.get("key").value == b"value"


async def use_node(folder):
    import cluster
    import flo
    from cluster.testing import HOST, HeldPorts

    app = flo.App(edition=2)

    @app.function(attempts=2, backoff=0.01)
    def second_time() -> int:
        return 1 // (flo.current_run().attempt - 1)

    with HeldPorts(3) as ports:
        listen, peers, api = ports.numbers
        config = cluster.NodeConfig(
            folder,
            listen=f"{HOST}:{listen}",
            peer_listen=f"{HOST}:{peers}",
            ironflow_port=api,
            partition_count=1,
        )
        async with cluster.Node(config) as node:
            client = node.client()
            await client.kv.put("key", b"value")
            async with client.new_worker(app) as worker:
                working = asyncio.create_task(worker.start())
                assert await client.call(second_time) == 1
            await working
            flo.RetryPolicy().pause_s(1)
            await asyncio.to_thread(use_blocking_client, node.endpoint)
            for url in (f"http://{HOST}:{listen}/metrics", f"http://{HOST}:{api}/ready"):
                fetch = build_opener(ProxyHandler({})).open
                (await asyncio.to_thread(fetch, url, timeout=PATIENCE_S)).close()
            compare(BEFORE, "while a node runs")
            await asyncio.to_thread(replicate)


logging.addLevelName(5, "FINEST")
globalDnsResolver().setTimeouts(1, 1)
asyncio.get_event_loop_policy()
# The handler that asyncio.run leaves alone.
signal.signal(signal.SIGINT, lambda *_: sys.exit(1))
BEFORE = state()
asyncio.run(use_node(sys.argv[1]))
assert not faulthandler.is_enabled()
