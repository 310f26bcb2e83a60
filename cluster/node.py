"""Starts a node with its data and sockets, and stops it."""

import asyncio
import logging
import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from functools import partial
from random import SystemRandom
from threading import Barrier
from typing import TYPE_CHECKING

from cluster.assembly.bootstrap import founding_options, join, settled
from cluster.assembly.core import IDLE_TICK_S, TICK_S, NodeAssembly
from cluster.assembly.former_cluster import may_have_former_cluster, wait_for_former_cluster
from cluster.assembly.lost_log import open_data, prepare_directory
from cluster.config.certificates import Certificates
from cluster.config.machine import socket_folder
from cluster.config.node import NO_ADDRESS
from cluster.control.address_book import AddressBook
from cluster.control.admission import own_identity
from cluster.control.devices import NodeEnvironment
from cluster.control.keyring import load_cipher
from cluster.control.topology import Topology
from cluster.engine.host.api_port import ApiPort
from cluster.engine.host.assignments import AssignmentTracker
from cluster.engine.host.node_info import NodeInfo
from cluster.engine.host.supervisor import EngineState, RunningEngine, Supervisor
from cluster.errors import DataDamagedError, NodeFailedError, NodeRemovedError, StartError
from cluster.membership.cluster_identity import IdentityManager
from cluster.membership.join_requests import JoinHandler
from cluster.membership.mark_gossip import SyncPositionGossip
from cluster.membership.peer_handler import NodePeerHandler
from cluster.monitor.event_log import EventLogger, ReplicaSample, look_at
from cluster.monitor.machine import MachineMonitor
from cluster.monitor.monitor import NodeMonitor
from cluster.monitor.sentinel_view import view_of
from cluster.monitor.sources import MonitoredComponents
from cluster.peers.config import PeerConfig
from cluster.peers.network import ListenError, PeerNetwork
from cluster.protocols.detection import RESP
from cluster.protocols.eviction import ClientEviction
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.gateway import Gateway
from cluster.protocols.http.server import HttpServer
from cluster.protocols.resp.batcher import CommandBatcher
from cluster.protocols.resp.client import RespServerState
from cluster.protocols.resp.confirmations import PopConfirmer
from cluster.protocols.resp.handler import RespHandler
from cluster.protocols.resp.in_flight import InFlightRequests
from cluster.protocols.resp.sentinel_events import SentinelEvents
from cluster.raft.types import InvariantBrokenError
from cluster.repair.advice import RepairAdvice
from cluster.repair.control_versions import ControlVersions
from cluster.repair.degrading import DegradedReplicaRestarter
from cluster.repair.recoverability import others_have_majority, others_of
from cluster.repair.rollback import RollbackRecovery
from cluster.repair.rollback_files import plan_divergence
from cluster.repair.scrubbing import Scrubber
from cluster.routing import draining
from cluster.routing.isolation import Isolation
from cluster.storage.sealed_files import DataDirectoryError
from cluster.util.addresses import Address
from cluster.util.clock import Clock, SystemClock
from flo._util.directory_lock import REPLACED
from flo.wire.crc import crc32
from flo.wire.dialects import DIALECTS

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from cluster.config.node import NodeConfig
    from cluster.partition.partition import Partition
    from cluster.services.router import Router

logger = logging.getLogger("flo.node")

_DISK_THREADS = 2
_HAND_OVER_S = 2.0


class NodeCore:
    """One node in this process. Call `start` and `stop` once each, from the same event loop.

    `on_failure` is called once if the node fails; the caller must then stop it. `command` is the
    command line that started the node, for use in messages to operators. `engine` starts an engine
    when one is needed; without it the node has none. `owner_socket` creates the listening socket
    for the openers of the directory; such a node has only the ports that its settings name.

    A running node that turns out to have lost entries restarts itself, with a new `router`.
    """

    def __init__(
        self,
        config: "NodeConfig",
        *,
        clock: Clock | None = None,
        on_failure: "Callable[[NodeFailedError], None]",
        command: str = "flo node ...",
        engine: "Callable[[NodeInfo], RunningEngine] | None" = None,
        owner_socket: "Callable[[], socket.socket] | None" = None,
    ) -> None:
        self.config = config
        """After `open`, with what the data directory tells: id, partitions and replication."""
        self._given_config = config
        self.before_restart: Callable[[], None] = lambda: None
        self.after_restart: Callable[[], None] = lambda: None
        self._restarting: asyncio.Task[None] | None = None
        self._guarded: dict[int, int] = {}
        self._is_stopping = self._is_closed = False
        self._client_port = config.listen.port
        self._command = command
        self._clock = clock or SystemClock()
        self._on_failure = on_failure
        self._failed = False
        self._has_ended_waits = False
        self._launch_engine = engine
        self._owner_socket = owner_socket
        self.engine: Supervisor | None = None
        api = Address(config.listen.host, config.ironflow_port)
        self._api = ApiPort(api, self._clock, is_shared=config.public_listen is not None)
        self._tick_timer: asyncio.TimerHandle | None = None
        self._tick_due = 0.0
        self.certificates: Certificates | None = None

    async def join(self, report: "Callable[[str, bool], None] | None" = None) -> None:
        """Lets a new node join its cluster, however long that takes; it may be cancelled. Does
        nothing for other nodes. Raises StartError."""
        self._read_certificates()
        prepare_directory(self.config.data_dir)
        await join(self.config, report)

    def open(self) -> None:
        """Opens the data directory, which may take long; a new node must `join` first. Raises
        StartError and NodeRemovedError."""
        self._read_certificates()
        self._open()
        self._data.directory.lock.warn_unless_local()

    def _open(self, loss: str = "") -> None:
        config = self._given_config
        is_lone = self._owner_socket is not None and not config.peer_listen.port
        if not is_lone or config.secret or config.encryption_key:
            load_cipher()  # Later, the import would delay heartbeats.
        try:
            self._data = open_data(config, loss)
        except DataDamagedError as error:
            with suppress(DataDirectoryError):
                config = settled(config)[0]
            advice = RepairAdvice(config, self._command, others_of, founding_options(config))
            raise StartError(f"{error}.\n{advice.after_refusal(error)}") from error
        self.config = self._data.config
        self._advice = RepairAdvice(
            self.config, self._command, others_of, founding_options(self.config)
        )

    def _read_certificates(self) -> None:
        if self.config.tls is not None and self.certificates is None:
            self.certificates = Certificates(self.config.tls, self._clock)

    async def start(self) -> None:
        """Starts to serve, after `join` and `open` if nobody has called them; raises as they do."""
        self._loop = asyncio.get_running_loop()
        if not hasattr(self, "_data"):
            await self.join()
            self.open()
        try:
            self._data.mark_initialized()
            self._assemble()
            if self._data.is_new and may_have_former_cluster(self.config, self._data.directory):
                await self._listen_for_peers_first()
            else:
                await self._listen(has_network=False)
        except BaseException:
            self._data.close()
            raise
        self._supervise_engine()
        self._schedule_tick()
        for partition in self._parts.groups.values():
            self._parts.turns.request(partition)

    async def quiesce(self, is_closed: "Callable[[], bool]", wait_s: float) -> None:
        """Finishes or defers the background work that creates and deletes files, so that the
        directory can be deleted while `is_closed`. The node continues to serve."""
        parts = self._parts
        parts.checkpointing.defers_first = is_closed
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while is_closed() and not (self._failed or self._is_stopping):
                    # The identity is the last file of a first start.
                    is_starting = self._data.is_new and not self._data.directory.identity
                    if not is_starting and parts.compaction.is_finished():
                        # When all threads have met, their earlier jobs are done.
                        meet, disk = Barrier(_DISK_THREADS).wait, self._executors[0]
                        jobs = [disk.submit(meet, wait_s) for _ in range(_DISK_THREADS)]
                        met = map(asyncio.wrap_future, jobs)
                        await asyncio.gather(*met, return_exceptions=True)
                        return
                    await asyncio.sleep(TICK_S)

    async def hand_over(self) -> None:
        """Transfers leadership to other nodes where possible; requests are served meanwhile."""
        await self._end_restarts()
        if self._is_closed:
            return
        self.monitor.begin_stop()
        if self._failed:
            # A removed member has no peers, and its engine may take seconds to stop.
            await self._gateway.leave_shared_ports()
        await self._stop_engine()
        if not self._failed:
            await self._parts.leadership.hand_over_all(_HAND_OVER_S)

    async def end_waits(self) -> None:
        """The first step of `stop`, for a caller that closes a client inside the node before."""
        if not self._has_ended_waits:
            self._has_ended_waits = True
            await draining.end_waits(self._parts.dispatcher, self._drain_s)

    @property
    def _drain_s(self) -> float:
        return 0.0 if self._failed else self.config.limits.connection_close_s

    async def stop(self) -> None:
        """Closes all connections and the data. Call `hand_over` first."""
        await self._end_restarts()
        if not self._is_closed:
            await self._close()

    async def _end_restarts(self) -> None:
        self._is_stopping = True
        if self._restarting is not None:
            await asyncio.shield(self._restarting)

    def _check_log(self) -> None:
        """Restarts the node if it has to renew its identity, or to set data aside."""
        if self._failed or self._is_stopping:
            return
        if self._marks.fork:
            self._fail(StartError(self._marks.fork))
            return
        if self._marks.bypassed and self._rollback.notify_bypassed(self._marks):
            return
        damage = self._data.wal.damage
        damage = damage if damage and self._others_have_majority() else ""
        if self._marks.loss:
            logger.error(
                "%s. It keeps its data, and has no vote until it is up to date", self._marks.loss
            )
        if damage or self._marks.loss or self._rollback.diverged:
            self._failed = True
            self._restarting = self._loop.create_task(
                self._restart(damage), name="flo node restart"
            )

    async def _restart(self, loss: str) -> None:
        try:
            self.before_restart()
            await self._network.close()
            await self._close()
            if self._rollback.diverged and not loss:
                plan_divergence(self.config.data_dir, self._rollback.diverged)
            self._open(loss)
            self._failed = False
            await self.start()
            self._is_closed = self._has_ended_waits = False
            if not self._failed:
                logger.info("this node has restarted%s", " without its data" if loss else "")
                self.after_restart()
        except Exception as error:
            self._failed = False
            self._fail(error)

    async def _close(self) -> None:
        await self._stop_engine()
        await self.end_waits()
        await self._gateway.close()
        await self._http.close()
        await draining.finish_releases(self._parts.dispatcher, self._drain_s)
        if self._tick_timer is not None:
            self._tick_timer.cancel()
        self._marks.announce()
        self._network.flush()
        await self._network.close()
        self._parts.turns.stop()
        for partition in self._parts.groups.values():
            partition.stop()
        self._parts.compaction.stop()
        self._parts.installer.stop()
        self._data.checker.close()
        self._parts.checkpointing.stop()
        self._parts.repairs.stop()
        self._parts.comparisons.stop()
        self._parts.backups.stop()
        self._parts.election_log.flush()
        for executor in self._executors:
            await self._loop.run_in_executor(None, executor.shutdown)
        self._is_closed = True
        self._data.close()

    @property
    def partitions(self) -> "dict[int, Partition]":
        """This node's replicas by partition number."""
        return self._parts.partitions

    @property
    def client_port(self) -> int:
        """The actual port for clients, also if the configured one is 0."""
        return self._client_port

    @property
    def router(self) -> "Router":
        return self._parts.router

    def _assemble(self) -> None:
        config, data = self.config, self._data
        topology = Topology(config, data.directory.founding, data.directory.document)
        handler = self._handler = NodePeerHandler(
            data.directory,
            topology,
            self._clock,
            takeover_wait_s=config.limits.takeover_wait_s,
            election_timeout_s=config.election_timeout_s,
        )
        start_id = secrets.randbits(62) | 1
        self._assemble_network(topology, start_id)
        address_hash = 1 + crc32(str(config.own.address).encode())
        data.marks.note_address(bytes.fromhex(data.directory.incarnation), address_hash)
        devices, incarnation = self._new_devices(), data.directory.incarnation
        self._marks = SyncPositionGossip(data.marks, incarnation, start_id, topology, devices)
        handler.marks = self._marks
        self._others_have_majority = partial(others_have_majority, topology, handler)
        try:
            self._parts = NodeAssembly(
                config,
                topology,
                data,
                devices,
                handler,
                on_failure=self._fail,
                keyring=data.keyring,
                control=data,
            )
        except InvariantBrokenError as error:
            raise StartError(f"the data in {config.data_dir} cannot be used: {error}") from error
        self._rollback = RollbackRecovery(
            topology,
            self._parts.groups,
            data,
            devices,
            handler=handler,
            request_turn=self._parts.request_turn,
            lacking=self._parts.upgrade.lacking,
            guarded=self._guarded,
        )
        self._marks.on_rollback = self._rollback.guard_tails
        self._parts.repairs.check_source = self._rollback.check_source
        self._parts.keep_reserve()
        self._network.memory = self.router.admission.memory
        self._network.memory.spill_folder = config.data_dir
        self._network.on_part = self._parts.dispatcher.note_transfer
        self._follow_members(topology, handler)
        self._watch(topology, handler)

    def _assemble_network(self, topology: Topology, start_id: int) -> None:
        config, data, handler = self.config, self._data, self._handler
        self._addresses = AddressBook(data.directory, topology, config, is_copy=data.marks.is_copy)
        address = "" if config.listen == NO_ADDRESS else str(config.client_address)
        identity = partial(own_identity, data.directory, address, start_id=start_id)
        first, *other_founders = data.directory.founding.zones
        self._network = PeerNetwork(
            PeerConfig(
                identity=identity(),
                listen=self._peer_listen(topology),
                peers=topology.peer_addresses(),
                secret=config.secret,
                # A closed link starts elections, so it must outlast every allowed pause.
                dead_after_s=4 * config.election_timeout_s,
                first_node=0 if other_founders else first,
                socket_folder=socket_folder(config),
            ),
            handler,
            addresses_of=self._addresses.addresses_of,
            news=handler.news.tell,
            identity=identity,
        )
        self._network.seeds_for = self._addresses.seeds_for

    def _peer_listen(self, topology: Topology) -> Address | None:
        """None for a node that accepts no peers. Raises StartError if it has some."""
        config = self.config
        if self._owner_socket is None or config.peer_listen.port:
            return config.peer_listen
        if topology.peer_addresses():
            raise StartError(
                f"{config.data_dir} belongs to a cluster of several nodes: pass peer_listen and"
                " this node's other settings"
            )
        return None

    def _new_devices(self) -> NodeEnvironment:
        self._executors = (
            ThreadPoolExecutor(max_workers=_DISK_THREADS, thread_name_prefix="flo-disk"),
            ThreadPoolExecutor(max_workers=1, thread_name_prefix="flo-snapshot"),
            ThreadPoolExecutor(max_workers=1, thread_name_prefix="flo-checkpoint"),
        )
        return NodeEnvironment(
            self._clock,
            SystemRandom(),
            self._network,
            self._executors[0],
            self._executors[1],
            self._loop.call_soon,
            self._loop.call_soon_threadsafe,
            self._loop.call_later,
            self._executors[2],
        )

    def _follow_members(self, topology: Topology, handler: NodePeerHandler) -> None:
        def follow() -> None:
            self._network.follow(topology.document.nodes, topology.document.is_removed)

        follow()
        topology.on_document.append(follow)
        registry, access = self._parts.members.registry, self._parts.access
        if registry is None or access is None:
            raise AssertionError("a node outside a simulation must have a control partition")
        directory, machine = self._data.directory, self.config.machine
        join_handler = JoinHandler(
            topology, directory, registry, access, handler.linked, machine=machine
        )
        self._control_versions = ControlVersions(
            topology.document,
            access.gate,
            self._parts.groups,
            registry,
            self._parts.dispatcher,
        )
        self._network.on_guest = join_handler.receive
        self._identity = IdentityManager(
            directory, self._parts.dispatcher, self._parts.groups, handler, self._parts.request_turn
        )
        self._parts.describe.read_identity = lambda: directory.identity

    def _look_at_replicas(self) -> list[ReplicaSample]:
        self._parts.election_log.flush()  # The log has an election before its result.
        return [look_at(each) for each in self.partitions.values()]

    def _watch(self, topology: Topology, handler: NodePeerHandler) -> None:
        config, data = self.config, self._data
        self._event_logger = EventLogger(
            topology=topology,
            look=self._look_at_replicas,
            reports=handler.reports,
            connected=self._network.connected,
            find=self._parts.describe.find,
            clock=self._clock,
            is_new=data.is_new,
        )
        self._reports = handler.reports
        self._watch_for_damage(topology)
        self._in_flight = InFlightRequests(self._parts.dispatcher)
        reach, now = self._parts.dispatcher.reach, self._clock.monotonic()
        self._isolation = Isolation(reach, handler.timing, config.election_timeout_s, now)
        self._assignments = AssignmentTracker(
            self._parts, topology, handler.reports, self._api, self._isolation
        )
        self._gateway = self._new_gateway(topology, handler)
        self._eviction = ClientEviction(self._isolation, self._gateway, self._resp_server)
        self._parts.turns.on_answered = self._gateway.flush
        self.monitor = self._new_monitor(topology)
        machine = None
        if config.public_listen is not None:
            machine = MachineMonitor(self.monitor, topology, handler.calls)
        self._http = HttpServer(config, self._gateway, self.monitor, machine)

    def _new_monitor(self, topology: Topology) -> NodeMonitor:
        sources = MonitoredComponents(
            self.config,
            topology=topology,
            data=self._data,
            parts=self._parts,
            gateway=self._gateway,
            in_flight=self._in_flight,
            network=self._network,
            reports=self._reports,
            clock=self._clock,
            certificates=self.certificates,
        )
        return NodeMonitor(sources)

    def _new_gateway(self, topology: Topology, handler: NodePeerHandler) -> Gateway:
        config = self.config
        flo = partial(FloHandler, v1_append=config.v1_append, v1_assignment=config.v1_assignment)
        gatherer = self._parts.turns.gatherer
        pool = CommandBatcher(self.router, gatherer.before_turn, self._in_flight)
        gatherer.count_commands = pool.count_waiting
        server = RespServerState(config, self._clock, SystemRandom(), self._parts.broadcast)
        server.voter_count = lambda: min([len(each) for each in topology.replicas])
        server.cursors = self._parts.cursors
        registry = self._parts.members.registry
        if registry is not None:
            server.level = lambda: registry.level
        server.masters.view_of = partial(view_of, topology, handler, self._parts)
        server.is_isolated = lambda: self._isolation.outage is not None
        if config.redis_confirm_pops:
            dispatcher, level = self._parts.dispatcher, self._parts.describe.level
            server.confirmer = PopConfirmer(dispatcher, level, server.rng, self._loop.call_soon)
        self._resp_server = server
        self._sentinel_events = SentinelEvents(server)
        resp = partial(RespHandler, server, pool)
        return Gateway(
            self.router, config.limits, self._loop, new_handler=flo, serial_handlers={RESP: resp}
        )

    async def _listen_for_peers_first(self) -> None:
        async with AsyncExitStack() as undo:
            undo.callback(self._parts.turns.stop)
            undo.push_async_callback(self._network.close)
            try:
                await wait_for_former_cluster(self._network, self._handler, self._data.directory)
            except ListenError as error:
                raise StartError(str(error)) from error
            await self._listen(has_network=True)
            undo.pop_all()

    async def _listen(self, *, has_network: bool) -> None:
        listen, option = self.config.listen, "--listen"
        tls = None if self.certificates is None else self.certificates.context
        taken: OSError | None = None
        try:
            if listen != NO_ADDRESS:
                self._client_port = await self._gateway.listen(listen.host, self._client_port, tls)
            if self.config.public_listen is not None:
                listen = self.config.public_listen
                await self._gateway.listen_shared(listen.host, listen.port)
            if self.config.plain_listen is not None:
                listen, option = self.config.plain_listen, "--plain-listen"
                await self._gateway.listen_plain(listen.host, listen.port)
            for each in self.config.dialect_listen:
                listen, option, dialect = each.address, "--dialect-listen", DIALECTS[each.dialect]
                await self._gateway.listen_dialect(
                    listen.host, listen.port, dialect, is_plain=each.is_plain
                )
        except OSError as error:
            taken = error
        if taken is not None:
            await self._gateway.close()
            raise StartError(
                f"cannot listen for clients on {listen}: {taken.strerror or taken}. Stop the "
                f"process that listens there, or choose another address with {option}"
            ) from taken
        failed: ListenError | OSError | None = None
        try:
            if self._owner_socket is not None:
                await self._gateway.listen_for_owner(self._owner_socket())
            if not has_network:
                await self._network.start()
        except (ListenError, OSError) as refused:
            failed = refused
        if failed is not None:
            await self._gateway.close()
            raise StartError(str(failed)) from failed

    def _supervise_engine(self) -> None:
        if self._launch_engine is not None:
            self._api.open()
            access = self._parts.access
            tls = None if self.certificates is None else self.certificates.context
            assert access is not None, "a node outside a simulation must have a control partition"
            site = NodeInfo(
                self.config, self._gateway, self._clock, self._api, access=access, tls=tls
            )
            launch = partial(self._launch_engine, site)
            self.engine = Supervisor(self._assignments.look, launch, self._clock, self._tell_engine)

    def _tell_engine(self, engine: EngineState) -> None:
        describe = self._parts.describe
        describe.vitals = describe.vitals._replace(
            engine=engine.state,
            engine_restarts=engine.restarts,
            engine_failures=engine.failures,
            engine_ending=engine.ending,
        )
        self._reports.report_now()

    async def _stop_engine(self) -> None:
        if self.engine is not None:
            await self.engine.stop()
        self._api.close()

    def _schedule_tick(self) -> None:
        delay_s = IDLE_TICK_S if self._parts.is_idle else TICK_S
        self._tick_due = self._clock.monotonic() + delay_s
        self._tick_timer = self._loop.call_later(delay_s, self._tick)

    def _tick(self) -> None:
        late_s = self._clock.monotonic() - self._tick_due
        if self._data.directory.lock.is_lost():
            self._parts.turns.stop()
            self._fail(StartError(REPLACED))
            return
        self._schedule_tick()
        self._marks.tick()
        for node in list(self._handler.rejected):
            self._network.disconnect(node, "the peer may run on a copy, or in another cluster")
        self._rollback.tick(delays_elections=self._marks.delays_elections)
        self._control_versions.tick(self._tick_due, is_founder=self._data.directory.is_founder)
        self._check_log()
        self._parts.tick()
        if self.certificates is not None:
            self.certificates.tick()
        self.monitor.tick(late_s)
        self._sentinel_events.tick()
        self._eviction.tick(self._clock.monotonic())
        if self.engine is not None and not self._failed:
            self.engine.tick()
            if self.engine.state.state:  # Only a cluster that needs an engine can have secrets.
                self.router.secrets.wrap_retired()
        if not self._parts.idle_detector.spares_tick and not self._failed:
            self._degrading.tick()
            self._advice.log_stopped(self._parts.groups, self._degrading.needs_operator)
        self._scrubbing.tick()
        self._event_logger.tick()
        self._addresses.tick()
        self._identity.tick()
        self._send_report()

    def _watch_for_damage(self, topology: "Topology") -> None:
        parts, reports, own = self._parts, self._reports, self._data.config.node_id

        def works(node: int, number: int) -> bool:
            if number in parts.partitions:
                return reports.has_running_replica(node, number)
            report = reports.of(node)  # The control partition has no row in it.
            return report is None or not report.vitals.control_stopped

        def other_voters(number: int) -> list[int]:
            return [
                each.node for each in topology.configurations[number].voters if each.node != own
            ]

        self._scrubbing = Scrubber(
            parts.groups, self._clock, SystemRandom(), works, parts.compaction.check_snapshot
        )
        self._degrading = DegradedReplicaRestarter(
            parts.groups,
            parts.installer,
            parts,
            wal=self._data.wal,
            reports=reports,
            clock=self._clock,
            voters=other_voters,
            reopen=self._data.reopen_degraded,
            request_turn=parts.request_turn,
        )

    def _send_report(self) -> None:
        """Tells the other nodes about this one, for their status and findings."""
        readers = self._reports.readers(len(self.partitions))
        packed = self._parts.describe.own_report() if readers else b""
        for node in readers:
            # A status may be late; what serves clients may not.
            if self._network.has_capacity(node):
                self._network.send_packed(node, packed)
        if readers:
            self._network.flush()

    def _fail(self, error: BaseException) -> None:
        if self._failed:
            return
        self._failed = True
        if isinstance(error, NodeRemovedError):
            self._on_failure(error)
            return
        failure = NodeFailedError(f"the node had to stop: {error}")
        failure.__cause__ = error
        self._on_failure(failure)
