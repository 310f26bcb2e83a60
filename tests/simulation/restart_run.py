"""Flo's real client and workers, at the real gateways of simulated nodes that restart."""

import asyncio
from dataclasses import replace
from functools import partial
from itertools import count
from random import Random
from unittest.mock import patch

from cluster.assembly.core import TICK_S
from cluster.protocols.client_connection import ClientConnection
from cluster.protocols.gateway import Gateway
from cluster.routing import draining
from flo import FloClient
from flo._rpc.connection import Connection
from flo.wire.client import ClientConnection as Codec
from tests.simulation.lasting import USUAL, Conditions
from tests.simulation.node import address_of
from tests.simulation.sockets import SimLoop, connect
from tests.simulation.world import World
from tests.support.flows import WORKERS, check_all, flowing
from tests.support.memory_files import Crash

_STEP_S = 0.004
"""A message between nodes takes so long."""
_READ_S = 0.04
"""A busy client reads a socket within this time."""
_BOUND_S = Conditions(round_trip_s=_READ_S, sync_s=0).failover_s
_SETUP = replace(USUAL, is_new_cluster=True, level_wait_s=0.0)


class RestartRun:
    """Implements `Connector`. Without `recovers_takes` the client is like that of release 0.17."""

    def __init__(self, seed, *, recovers_takes=True):
        replicas = ((1, 2, 3), (2, 3, 1))
        self.world = World(seed, 3, replicas=replicas, setup=_SETUP, log_bytes_max=64 << 20)
        self._rng = Random(seed)
        self._recovers_takes = recovers_takes
        self._gateways, self._sockets = {}, {}

    def execute(self, faults):
        """Each fault is `stop` or `kill`. Returns the number of deliveries of each flow, or raises
        a group with a Violation."""
        return self._simulate(self._run(faults))

    def _simulate(self, work):
        with (
            patch("flo.retry.SystemRandom", lambda: self._rng),
            asyncio.Runner(loop_factory=partial(SimLoop, self.world.clock)) as runner,
        ):
            return runner.run(work)

    async def stop(self, node):
        """As `NodeCore.hand_over` and `stop`."""
        close_s = _SETUP.limits.connection_close_s
        await node.parts.leadership.hand_over_all(close_s)
        await draining.end_waits(node.dispatcher, close_s)
        await self._gateways[node].close()
        await draining.finish_releases(node.dispatcher, close_s)
        await self.kill(node)

    async def kill(self, node):
        del self._gateways[node]
        for each in self._sockets.pop(node):
            each.vanish()
        self.world.crash(node.node_id, Crash.PROCESS)

    async def connect(self, endpoint, on_lost):
        for node, gateway in self._gateways.items():
            if address_of(node.node_id) == str(endpoint) and not gateway.is_stopping:
                channel = Connection(endpoint, Codec(), on_lost)
                delay_s = partial(self._rng.uniform, 0, _READ_S)
                self._sockets[node].append(connect(channel, ClientConnection(gateway), delay_s))
                return channel
        raise ConnectionRefusedError

    async def _run(self, faults):
        nodes = list(self.world.nodes.values())
        for node in nodes:
            self._start(node)
        client = FloClient(",".join(map(address_of, self.world.node_ids)), connector=self)
        client._settings = replace(client._settings, recovers_takes=self._recovers_takes)
        kinds = {name: partial(run, client) for name, run in WORKERS.items()}
        async with asyncio.TaskGroup() as group:
            stepping = group.create_task(self._step())
            await asyncio.sleep(3)  # For leaders and the level.
            async with client, flowing(kinds, _READ_S / 2) as flows:
                await check_all(flows, _BOUND_S)
                for fault in faults:
                    await asyncio.sleep(self._rng.uniform(0, 0.05))
                    node = self._rng.choice(
                        [each for each in nodes if self._is_used(each)] or nodes
                    )
                    await fault(self, node)
                    await check_all(flows, _BOUND_S)
                    self._start(node)
                    await check_all(flows, _BOUND_S)
            stepping.cancel()
        return [len(flow.handled) for flow in flows]

    def _is_used(self, node):
        return node.leads or node.router.admission.blocked

    def _start(self, node):
        self.world.restart(node.node_id)
        gateway = Gateway(node.router, _SETUP.limits, asyncio.get_running_loop())
        gateway.scheduler._clock = node.clock.monotonic
        self._gateways[node], self._sockets[node] = gateway, []

    async def _step(self):
        world = self.world
        for step in count():
            for pair in world.pairs:
                world.connect(*pair)
            for a, b in world.links:
                world.deliver(a, b, 1000)
                world.notice_losses(b, a)
            for node in self._gateways:
                if step % round(TICK_S / _STEP_S) == 0:
                    node.tick()
                for _ in range(3):
                    node.run_callbacks()
            world.check()
            await asyncio.sleep(_STEP_S)
