"""Runs the engine in the event loop of an embedded node."""

import asyncio
import importlib
import logging
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from cluster.engine.host.assignments import PartitionAssignment
from cluster.engine.host.auth import GateAuthenticator
from cluster.engine.host.key_requests import run_order
from cluster.protocols.local_channel import LocalConnector
from flo._rpc.endpoints import Endpoint
from flo.client import FloClient

if TYPE_CHECKING:
    from cluster.engine.engine import Engine
    from cluster.engine.host.node_info import NodeInfo
    from cluster.engine.host.supervisor import Supervisor
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.protocols.runner import RequestRunner
    from cluster.services.relay import BlockingRequest

_HERE = Endpoint("localhost", 9000)
"""A name for the node in the engine's client, which opens no socket."""

logger = logging.getLogger("flo.engine")


class _ActivityTrackingRunner:
    """Implements `RequestRunner`, and notes whether the engine does anything but wait."""

    def __init__(self, router: "RequestRunner") -> None:
        self._router = router
        self.admission = router.admission
        self.unanswered = 0
        """Without the requests that block."""
        self.has_asked = False

    def run(
        self, client_request: "ClientRequest", done: "DoneCallback"
    ) -> "BlockingRequest | None":
        self.has_asked = True
        weight = 0 if getattr(client_request.body, "wait_ms", 0) else 1
        self.unanswered += weight
        return self._router.run(client_request, partial(self._answered, done, weight))

    def _answered(self, done: "DoneCallback", weight: int, answer: "Answer") -> None:
        """The response to a blocking request counts as work too: the engine has yet to act on
        it."""
        self.unanswered -= weight
        self.has_asked = True
        done(answer)


class InProcessEngine:
    """Implements `RunningEngine`."""

    def __init__(self, site: "NodeInfo") -> None:
        self._site = site
        self._requests = _ActivityTrackingRunner(site.router)
        self._assignment = PartitionAssignment()
        self._engine: Engine | None = None
        self._ending: str | None = None
        self._serves_api = False
        self._task = asyncio.create_task(self._run(), name="flo engine")

    def assign(self, assignment: PartitionAssignment) -> None:
        self._assignment = assignment
        if self._engine is None:
            return
        self._requests.has_asked = True  # Its new tasks have yet to make their first requests.
        self._engine.assign(assignment.partitions, assignment.suspected, assignment.filtered)
        self._engine.note_outage(assignment.outage_bound_s)
        config, listener = self._site.config, self._site.api.listener
        if assignment.serves_api and not self._serves_api and listener is not None:
            self._serves_api = True
            key_handler = partial(run_order, self._site.router)
            authenticator = GateAuthenticator(self._site.access.gate, self._site.tls, key_handler)
            origins, hosts = config.http.origins, config.host_names
            memory = config.limits.memory_bytes_max * config.member_count
            self._engine.serve_api(
                listener, authenticator, origins, hosts, self._site.folder, memory_bytes=memory
            )

    def was_heard(self) -> bool:
        return self._engine is not None

    def was_busy(self) -> bool:
        """Whether it has done anything but wait since the last call."""
        requests = self._requests
        has_asked, requests.has_asked = requests.has_asked, False
        is_loading = self._engine is None or self._engine.loading > 0
        return has_asked or is_loading or requests.unanswered > 0

    def ending(self) -> str | None:
        return (self._ending or "was cancelled") if self._task.done() else None

    def kill(self) -> None:
        if not self._task.cancelling():
            self._task.cancel()

    async def stop(self) -> None:
        self.kill()
        await asyncio.wait([self._task])

    async def _run(self) -> None:
        try:
            # In a thread: on a slow machine this takes longer than an election timeout.
            module = await asyncio.to_thread(importlib.import_module, "cluster.engine.engine")
            async with self._new_client() as client:
                client._open_caller().wall_ms = self._site.clock.wall_ms
                engine: Engine = module.Engine(client, self._site.worker.encode())
                self._engine = engine
                self.assign(self._assignment)
                await engine.run()
        except Exception as error:
            logger.exception("the engine is stopping after an unexpected error")
            self._ending = f"ended with {type(error).__name__}"

    def _new_client(self) -> FloClient:
        config = self._site.config
        limits = replace(config.limits, connection_requests_max=config.limits.calls_max)
        connector = LocalConnector(
            _HERE, self._requests, limits, partition_count=config.partition_count
        )
        return FloClient(str(_HERE), tracing=False, connector=connector)


def was_busy(supervisor: "Supervisor | None") -> bool:
    """For a moved clock, which waits until the engine has started and come to rest."""
    if supervisor is None:
        return False
    supervisor.look()
    return isinstance(supervisor.running, InProcessEngine) and supervisor.running.was_busy()
