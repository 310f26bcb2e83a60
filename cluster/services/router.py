"""Sends each request to where it runs: to one partition, to several, or on this node itself."""

from functools import partial
from random import Random
from time import monotonic
from typing import TYPE_CHECKING, Any, Protocol, cast

from cluster.gate import refusals
from cluster.gate.counts import NOT_TIMED, OWN, PROTOCOLS, RESP
from cluster.gate.refusals import RESERVED_PREFIXES
from cluster.levels import ORIGINS
from cluster.primitives.kv.queries import MGET
from cluster.primitives.kv.retained_versions import COUNTER
from cluster.primitives.redis.limits import MEMORY_SHIFT
from cluster.primitives.runs.operations import WITH_LATER_FIELDS
from cluster.primitives.table import READS, topics_of
from cluster.primitives.transfer.export_queries import EXPORT
from cluster.primitives.transfer.export_runs import EXPORT_RUNS
from cluster.routing.calls import answering
from cluster.routing.gather import ResultGatherer
from cluster.routing.node_sessions import new_token
from cluster.services.action_calls import ActionCalls
from cluster.services.authorization import PermissionFilter
from cluster.services.freeze_calls import freeze_all
from cluster.services.import_calls import code_of_import, refuse_import, refuse_page
from cluster.services.key_calls import KeyPrefixCalls
from cluster.services.later_fields import falling_back, has_later_fields, without_later_fields
from cluster.services.listings import ListingService
from cluster.services.namespace_calls import NamespaceCalls
from cluster.services.relay import BlockingRequest, SubrequestRunner, ignore
from cluster.services.routes import (
    PartitionLookupCache,
    ResponseBuilder,
    ResponseStatsRecorder,
    Route,
)
from cluster.services.scans import KeyScanService
from cluster.services.secret_calls import SecretCalls
from cluster.services.transaction_calls import TransactionCalls
from cluster.services.worker_calls import WorkerCalls
from cluster.services.workflow_calls import WorkflowCalls
from flo.wire.admin.export import pack_place, unpack_place
from flo.wire.messages import core as wire
from flo.wire.messages.access import WRITE, Auth
from flo.wire.messages.export import (
    KNOWS_ALL,
    RUN_KINDS,
    ExportPage,
    ExportRead,
    ImportRows,
    ImportRowsResult,
)
from flo.wire.messages.kv import NamespaceList, NamespaceSet, TxnBegin, TxnCommit, TxnRollback
from flo.wire.messages.kv_watch import KvDeletePrefix, KvWatch, KvWatchSet
from flo.wire.messages.member import ClusterFreeze
from flo.wire.messages.node import (
    ClusterIdentity,
    ClusterIdentityRequest,
    NodeList,
    NodeListRequest,
)
from flo.wire.messages.queue import QueueList
from flo.wire.messages.redis import REDIS_TAKE, REDIS_WRITE
from flo.wire.messages.run import TxnClaimOutbox, TxnCommitWithOutbox
from flo.wire.messages.secret import SecretDecrypt, SecretEncrypt
from flo.wire.messages.stream import StreamList
from flo.wire.messages.usage import NamespaceSetLimit, NamespaceUsageRead
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerDrain,
    WorkerHeartbeat,
    WorkerList,
    WorkerRegister,
)
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of, partition_of_slot
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from concurrent.futures import Executor

    from cluster.config.node import Limits
    from cluster.control.keyring import Keyring
    from cluster.gate.admission import AdmissionControl
    from cluster.gate.request import ClientRequest, ProtocolLimits
    from cluster.primitives.operation import Arguments, DoneCallback
    from cluster.primitives.view import Result
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.access_calls import ApiKeyCalls
    from cluster.services.scan_cursors import ScanCursors


class ClusterInfoProvider(Protocol):
    """Describes this node and the cluster to clients."""

    def partition_table(self) -> wire.PartitionTable: ...

    def node_list(self) -> NodeList: ...

    def identity(self) -> str: ...

    def level(self) -> int: ...

    def status(self, partition: int | None, *, digest: bool) -> bytes:
        """A JSON document. With `digest`, it includes hashes of the partitions' contents."""
        ...


class Router:
    """Runs requests. `done` is called once, possibly before `run` returns."""

    def __init__(
        self,
        dispatcher: "Dispatcher",
        *,
        partition_count: int,
        cursors: "ScanCursors",
        describe: ClusterInfoProvider,
        rng: Random,
        limits: "Limits",
        admission: "AdmissionControl",
        keyring: "Keyring",
        disk: "Executor",
        keys: "ApiKeyCalls | None" = None,
    ) -> None:
        self._dispatcher = dispatcher
        self._partition_count = partition_count
        self._cursors = cursors
        self._describe = describe
        self._permission_filter = PermissionFilter(describe.level)
        self._rng = rng
        self._limits = limits
        self._answer_bytes_max: int = limits.answer_bytes_max
        self._redis_value_bytes_max: int = limits.redis_value_bytes_max
        self.admission = admission
        self._routes: dict[str, dict[type, Route]] = {
            protocol: {} for protocol in (*PROTOCOLS, OWN)
        }
        self._partition_cache = PartitionLookupCache(partition_count)
        self._transactions = TransactionCalls(dispatcher, partition_count)
        self._keys = keys
        relay = SubrequestRunner(self.run, partition_count, dispatcher.clock)
        self.secrets = SecretCalls(relay, dispatcher.timeout_s, keyring, disk)
        self._others = self._handlers(relay)
        if keys is not None:
            self._others.update(keys.handlers())

    def _handlers(
        self, relay: SubrequestRunner
    ) -> "dict[type, Callable[[ClientRequest, DoneCallback], BlockingRequest | None]]":
        """For the requests that are not one call of one partition."""
        dispatcher, partition_count = self._dispatcher, self._partition_count
        cursors, limits, admission, rng = self._cursors, self._limits, self.admission, self._rng
        listings = ListingService(dispatcher, partition_count, cursors, limits, admission.gathered)
        namespaces = NamespaceCalls(dispatcher, partition_count, admission.gathered)
        keys = KeyPrefixCalls(dispatcher, partition_count, limits)
        workers, level = WorkerCalls(relay, dispatcher), self._describe.level
        dispatcher.on_tick.append(workers.tick)
        return {
            wire.Ping: self._ping,
            Auth: _authenticate,
            WorkerRegister: workers.register,
            WorkerHeartbeat: workers.heartbeat,
            WorkerDeregister: workers.deregister,
            WorkerDrain: workers.drain,
            WorkerList: workers.page,
            **ActionCalls(relay, workers, rng).handlers(),
            **WorkflowCalls(relay, dispatcher.timeout_s, rng).handlers(),
            SecretEncrypt: self.secrets.seal,
            SecretDecrypt: self.secrets.open,
            wire.KvMget: self._mget,
            wire.KvScan: KeyScanService(
                dispatcher, partition_count, cursors, limits, admission.gathered, level=level
            ).scan,
            QueueList: listings.queues,
            StreamList: listings.streams,
            wire.PartitionTableRequest: self._partition_table,
            NodeListRequest: self._node_list,
            ClusterIdentityRequest: self._identity,
            wire.OpenSession: self._open_session,
            TxnBegin: self._transactions.begin,
            TxnCommit: self._transactions.commit,
            TxnClaimOutbox: self._transactions.claim_outbox,
            TxnCommitWithOutbox: self._transactions.commit,
            TxnRollback: self._transactions.rollback,
            wire.ClusterStatusRequest: self._cluster_status,
            ClusterFreeze: partial(freeze_all, dispatcher, partition_count),
            NamespaceList: namespaces.list,
            NamespaceSet: namespaces.set,
            NamespaceSetLimit: namespaces.limit,
            NamespaceUsageRead: namespaces.usage,
            ExportRead: self._export,
            ImportRows: self._import,
            KvDeletePrefix: keys.delete_prefix,
            KvWatch: keys.watch,
            KvWatchSet: keys.watch_set,
        }

    def serve(
        self, request: type, handler: "Callable[[ClientRequest, DoneCallback], None]"
    ) -> None:
        """Adds the handler of a type of request."""
        self._others[request] = handler

    def run(self, client_request: "ClientRequest", done: "DoneCallback") -> BlockingRequest | None:
        """Runs the request and calls `done` with its response.

        Returns a call that may block for long, so that it can be cancelled when its client
        disconnects. Any call of a Redis client may wait for long work.
        """
        body: Any = client_request.body  # Mostly a `NamespacedRequest`; a cast would be a call.
        limits, context = client_request.protocol_limits, client_request.context
        request, protocol = type(body), OWN if done is ignore else limits.protocol
        try:
            route = self._routes[protocol][request]
        except KeyError:
            route = self._new_route(protocol, request)
        operation, tally = route.operation, route.tally
        if route.may_have_later_fields and has_later_fields(client_request):
            if self._describe.level() < ORIGINS:
                return self.run(without_later_fields(client_request), done)
            operation = WITH_LATER_FIELDS.get(request, operation)
            done = falling_back(self.run, client_request, done)
        if route.is_audited and self._keys is not None:
            done = self._keys.audit.watching(client_request, done)
        if client_request.caller is not None and client_request.caller.grant.everywhere < WRITE:
            confined = self._permission_filter.admit(client_request, client_request.caller, done)
            if confined is None:
                return None
            done = confined
        if operation is None:
            began = NOT_TIMED if getattr(body, "wait_ms", 0) else monotonic()
            counted = ResponseStatsRecorder(done, tally, began)
            return self._others.get(request, _not_served)(client_request, counted)
        early, txn_of, wait_of = operation.early, operation.txn, operation.wait_ms
        if early is not None and (refusal := early(body)) is not None:
            tally.count(refusal, monotonic())
            done(refusal)
            return None
        if txn_of is not None and (txn := txn_of(body)) is not None:
            counted = ResponseStatsRecorder(done, tally, monotonic())
            self._transactions.operate(client_request, operation, txn, counted)
            return None
        wait_ms: int = wait_of(body) if wait_of is not None else 0
        if wait_ms and operation.waiting is not None:
            operation = READS[operation.waiting]
        arguments, name_of = operation.arguments, operation.name
        args = arguments(body)
        if operation.bounded:
            args = (*args, min(self._answer_bytes_max, limits.answer_bytes_max))
        elif operation.grows:
            args = (*args, self._size_limits(operation.code, limits))
        assert not wait_ms or topics_of(operation.code, args), "this operation cannot block"
        if operation.slot is None:
            partition = self._partition_cache.partition_of(body.namespace, name_of(body))
        else:
            partition = partition_of_slot(operation.slot(body), self._partition_count)
        dispatcher, code, wait_s = self._dispatcher, operation.code, wait_ms / 1000
        finished = ResponseBuilder(operation, done, tally, NOT_TIMED if wait_ms else monotonic())
        if operation.effect == "write":
            call = dispatcher.write(partition, code, args, context, finished, wait_s=wait_s)
        else:
            call = dispatcher.read(partition, code, args, context, finished, wait_s=wait_s)
        return call if wait_ms or protocol == RESP else None

    def _size_limits(self, code: int, protocol_limits: "ProtocolLimits") -> int:
        mib = self.admission.large_redis.write_mib_max() if code in (REDIS_WRITE, REDIS_TAKE) else 0
        return mib << MEMORY_SHIFT | self._value_bytes_max(protocol_limits)

    def _value_bytes_max(self, protocol_limits: "ProtocolLimits") -> int:
        if protocol_limits.protocol == RESP and self.admission.large_redis.is_allowed():
            return self._redis_value_bytes_max
        return min(int(self._limits.value_bytes_max), protocol_limits.value_bytes_max)

    def _new_route(self, protocol: str, request: type) -> Route:
        route = Route(request, self.admission.counts.of_request(protocol, request))
        self._routes.setdefault(protocol, {})[request] = route
        return route

    # --- several partitions in parallel: linearizable per key, but not across keys ---

    def _mget(self, client_request: "ClientRequest", done: "DoneCallback") -> None:
        body = cast(wire.KvMget, client_request.body)
        places: dict[int, list[int]] = {}
        for place, key in enumerate(body.keys):
            if not key.startswith(RESERVED_PREFIXES):
                partition = partition_of(body.namespace, key, self._partition_count)
                places.setdefault(partition, []).append(place)
        entries = [wire.ValueEntry(key, False, 0, b"") for key in body.keys]
        limits = self._limits
        splits = client_request.protocol_limits.splits_answers
        most = limits.scan_page_bytes_max if splits else limits.answer_bytes_max
        max_bytes = min(most, client_request.protocol_limits.answer_bytes_max)

        def gathered(results: "dict[int, tuple[object, ...]]") -> None:
            unanswered: list[int] = []
            for partition, result in results.items():
                found = cast("Sequence[tuple[bool, int, bytes]]", result[1])
                for place, (there, marked, value) in zip(places[partition], found, strict=False):
                    version, counter = marked & ~COUNTER, marked >= COUNTER
                    entry = wire.ValueEntry(body.keys[place], there, version, value, counter)
                    entries[place] = entry
                unanswered += places[partition][len(found) :]
            end = _end_of_values(entries, min(unanswered, default=len(entries)), max_bytes)
            if end == len(entries):
                done(wire.Values(tuple(entries)))
            elif splits:
                done(wire.Values(tuple(entries[:end]), next_index=end))
            else:
                done(refusals.values_too_long(max_bytes))

        gather = ResultGatherer(len(places), self.admission.gathered, gathered, done)
        for partition, wanted in places.items():
            args = (body.namespace, [body.keys[place] for place in wanted], max_bytes)
            self._dispatcher.read(
                partition, MGET, args, client_request.context, gather.slot(partition)
            )
        gather.start()

    # --- on this node ---

    def _ping(self, _client_request: "ClientRequest", done: "DoneCallback") -> None:
        done(wire.Pong())

    def _partition_table(self, _client_request: "ClientRequest", done: "DoneCallback") -> None:
        done(self._describe.partition_table())

    def _node_list(self, _client_request: "ClientRequest", done: "DoneCallback") -> None:
        done(self._describe.node_list())

    def _identity(self, _client_request: "ClientRequest", done: "DoneCallback") -> None:
        done(ClusterIdentity(self._describe.identity()))

    def _cluster_status(self, client_request: "ClientRequest", done: "DoneCallback") -> None:
        body = cast(wire.ClusterStatusRequest, client_request.body)
        if body.partition is not None and body.partition >= self._partition_count:
            done(self._no_such_partition(body.partition))
            return
        done(wire.ClusterStatus(self._describe.status(body.partition, digest=body.digest)))

    def _open_session(self, client_request: "ClientRequest", done: "DoneCallback") -> None:
        partition = cast(wire.OpenSession, client_request.body).partition
        if partition >= self._partition_count:
            done(self._no_such_partition(partition))
            return

        def opened(result: "Result") -> wire.Result:
            return wire.SessionOpened(cast(int, result[1]))

        token = new_token(self._rng)
        self._dispatcher.open_session(
            partition, token, client_request.context, answering(opened, done)
        )

    def _export(self, client_request: "ClientRequest", done: "DoneCallback") -> None:
        partition, max_bytes, namespace, prefix, after = cast(ExportRead, client_request.body)
        if partition >= self._partition_count:
            done(self._no_such_partition(partition))
            return

        code = EXPORT_RUNS if after and after[0] in RUN_KINDS else EXPORT
        knows = max_bytes & KNOWS_ALL

        def exported(result: "Result") -> wire.Result | Refusal:
            rows, last = cast("tuple[bytes, bytes | None]", result[1:])
            refusal = refuse_page(rows, knows)
            return refusal or ExportPage(rows, None if last is None else unpack_place(last))

        most = self._limits.scan_page_bytes_max
        max_bytes = min(max_bytes & ~knows or most, most)
        args: Arguments = (namespace or b"", prefix, pack_place(after), max_bytes)
        if code == EXPORT_RUNS:
            args = (*args, partition, self._partition_count)
        self._dispatcher.read(
            partition, code, args, client_request.context, answering(exported, done)
        )

    def _import(self, client_request: "ClientRequest", done: "DoneCallback") -> None:
        body = cast(ImportRows, client_request.body)
        if body.partition >= self._partition_count:
            done(self._no_such_partition(body.partition))
            return
        is_large = self.admission.large_redis.is_allowed()
        refusal = refuse_import(body, self._partition_count, self._limits, is_large=is_large)
        if refusal is not None:
            done(refusal)
            return

        def imported(result: "Result") -> wire.Result:
            outcomes, more = cast("tuple[bytes, int]", result[1:])
            return ImportRowsResult(outcomes, bool(more))

        args = (body.source, body.flags, body.rows)
        done_import = answering(imported, done)
        code = code_of_import(body)
        self._dispatcher.write(body.partition, code, args, client_request.context, done_import)

    def _no_such_partition(self, partition: int) -> Refusal:
        return refusals.no_such_partition(partition, self._partition_count)


def _authenticate(client_request: "ClientRequest", done: "DoneCallback") -> None:
    refusal = (
        None
        if client_request.caller is None
        else client_request.caller.present(cast(Auth, client_request.body).key)
    )
    done(refusal or wire.Done())


def _not_served(client_request: "ClientRequest", done: "DoneCallback") -> None:
    done(refusals.not_served(OP_OF_REQUEST[type(client_request.body)].name))


def _end_of_values(entries: list[wire.ValueEntry], end: int, max_bytes: int) -> int:
    """How many of the first `end` entries fit in one response, at least one."""
    size = 0
    for place, entry in enumerate(entries[:end]):
        size += len(entry.value)
        if place and size > max_bytes:
            return place
    return end
