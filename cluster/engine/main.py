"""The program of the engine's process; `child.py` starts it, and describes how they talk."""

import asyncio
import faulthandler
import gc
import json
import logging
import os
import resource
import signal
import socket
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, NoReturn

import uvloop

from cluster.config.access import TlsConfig
from cluster.config.certificates import LOOK_S, Certificates
from cluster.engine.engine import FINISH_S, Engine
from cluster.engine.host.auth import GateAuthenticator
from cluster.engine.host.ipc import IpcMessage, IpcReceiver, Outbox
from cluster.engine.host.key_replica import ApiKeyReplica
from cluster.engine.host.socket_pairs import SocketPairConnector
from cluster.errors import StartError
from cluster.util.clock import SystemClock
from cluster.util.log_lines import log_to_stderr
from cluster.util.system_memory import release_regularly
from flo._util.system import die_with_parent
from flo.client import FloClient
from flo.exceptions import FloError

HEARTBEAT_S = 0.5
MEMORY_BYTES_MAX = 2 << 30
SQL_MEMORY_BYTES_MAX = 512 << 20
"""Of all SQL projections together. SQLite has this limit only for a whole process."""
NICENESS = 5
_OOM_SCORE_ADJ = "1000"
"""When the machine lacks memory, the kernel shall end the engine, and not its node."""
_REFUSAL_S = 1.0
_OWN_NODE = "own-node:1"
"""Only a name: the engine's client opens no connection over a network."""
_TICK_S = 0.1
_COLLECT_AFTER_OBJECTS = 20_000

logger = logging.getLogger("flo.engine")


def main(argument: str) -> NoReturn:
    settings = json.loads(argument)
    _end_with(settings["parent"])
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # The node gets it too, and stops its engine.
    level = settings.get("log_level", logging.INFO)  # The node may still run the former release.
    log_to_stderr(level=level, as_json=settings["as_json"], member=settings.get("member"))
    faulthandler.enable()
    try:
        _limit(settings.get("memory_bytes", MEMORY_BYTES_MAX))
        uvloop.new_event_loop().run_until_complete(_run(settings))
    except BaseException:
        logger.exception("the engine is stopping after an unexpected error")
        _exit(1)
    _exit(0)


def _exit(code: int) -> NoReturn:
    # Not by a return, which would wait for the threads of handlers.
    logging.shutdown()
    os._exit(code)


def _end_with(parent: int) -> None:
    """The kernel can end this process even while its code holds the interpreter's lock."""
    die_with_parent()
    if os.getppid() != parent:
        os._exit(0)


def _limit(budget_bytes: int = MEMORY_BYTES_MAX) -> None:
    """Where the system does not allow one of these, the engine runs without it."""
    with suppress(OSError):
        os.nice(NICENESS)
    with suppress(OSError, ValueError):
        soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
        if soft == resource.RLIM_INFINITY or soft > MEMORY_BYTES_MAX:
            resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, hard))
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text(_OOM_SCORE_ADJ)
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute(f"PRAGMA hard_heap_limit = {min(SQL_MEMORY_BYTES_MAX, budget_bytes // 4)}")


async def _connected(client: FloClient, parent: int) -> FloClient:
    """It waits for a node that stands still, as at any later time. One that refuses is stopping."""
    while True:
        began = time.monotonic()
        try:
            return await client.connect()
        except FloError:
            if time.monotonic() - began < _REFUSAL_S or os.getppid() != parent:
                raise


async def _run(settings: dict[str, Any]) -> None:
    loop = asyncio.get_running_loop()
    node = socket.socket(fileno=os.dup(sys.stdin.fileno()))
    outbox = Outbox(node)
    keys = ApiKeyReplica(outbox)
    client = FloClient(_OWN_NODE, tracing=False, connector=SocketPairConnector(outbox))
    async with await _connected(client, settings["parent"]):
        engine = Engine(client, settings["worker"].encode())
        serving = asyncio.create_task(engine.run())
        listener: asyncio.Future[socket.socket] = loop.create_future()
        api = asyncio.create_task(_serve_api(engine, listener, keys, settings))

        def stop() -> None:
            if not serving.cancelling():
                serving.cancel()

        def receive(received: IpcMessage | socket.socket) -> None:
            if isinstance(received, socket.socket):
                listener.set_result(received)
            elif "keys" in received:
                _take_keys(keys, received["keys"])
            elif "outcome" in received:
                keys.hear_outcome(received)
            else:
                engine.assign(*map(tuple, received["duty"]))
                engine.note_outage(received.get("outage_bound_s", 0.0))

        threading.Thread(target=_listen, args=(node, loop, receive, stop), daemon=True).start()
        api.add_done_callback(lambda _: stop())
        loop.add_signal_handler(signal.SIGTERM, stop)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGINT, signal.SIGTERM))
        gc.collect()
        gc.freeze()
        gc.set_threshold(_COLLECT_AFTER_OBJECTS)
        release_regularly(collects=True)
        _beat(outbox, keys)
        with suppress(asyncio.CancelledError):
            await serving
        if api.done():
            api.result()


def _take_keys(keys: ApiKeyReplica, message: IpcMessage) -> None:
    """The engine must not continue with keys that may be revoked."""
    try:
        keys.receive(message)
    except Exception:
        logger.exception("the engine cannot load the cluster's API keys")
        _exit(1)


async def _serve_api(
    engine: Engine,
    lent: asyncio.Future[socket.socket],
    keys: ApiKeyReplica,
    settings: dict[str, Any],
) -> None:
    """Waits for the listening socket. Then it follows the clock and the files of [tls] for ever."""
    listener = await lent
    certificates = await _certificates(TlsConfig(*settings["tls"])) if settings["tls"] else None
    gate = keys.gate
    authenticator = GateAuthenticator(
        gate, None if certificates is None else certificates.context, keys.order
    )
    folder = Path(settings["folder"])
    memory = settings.get("memory_bytes", MEMORY_BYTES_MAX)
    engine.serve_api(
        listener, authenticator, settings["origins"], settings["hosts"], folder, memory_bytes=memory
    )
    while True:
        gate.tick()
        if certificates is not None:
            certificates.tick()
        await asyncio.sleep(_TICK_S)


async def _certificates(tls: TlsConfig) -> Certificates:
    """The node may still serve with files that it has read before they broke."""
    has_warned = False
    while True:
        try:
            return await asyncio.to_thread(Certificates, tls, SystemClock())
        except StartError as error:
            if not has_warned:
                logger.error(
                    "the Ironflow API is unavailable until the certificate files in [tls] can be "
                    "loaded: %s",
                    error.__cause__,
                )
            has_warned = True
        await asyncio.sleep(LOOK_S)


def _listen(
    node: socket.socket,
    loop: asyncio.AbstractEventLoop,
    receive: Callable[[IpcMessage | socket.socket], None],
    stop: Callable[[], None],
) -> None:
    inbox = IpcReceiver(node)
    while (received := inbox.read()) is not None:
        for each in received:
            loop.call_soon_threadsafe(receive, each)
    loop.call_soon_threadsafe(stop)
    time.sleep(4 * FINISH_S)
    os._exit(1)  # The loop is blocked.


def _beat(outbox: Outbox, keys: ApiKeyReplica) -> None:
    if outbox.is_empty:
        outbox.put(keys.news())
    asyncio.get_running_loop().call_later(HEARTBEAT_S, _beat, outbox, keys)
