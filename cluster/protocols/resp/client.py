"""What a node knows of its Redis clients, and of each one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import FIRST
from cluster.primitives.redis.replies import CommandError, shown
from cluster.primitives.redis.running import homes
from cluster.protocols.resp.burst import PipelineTracker
from cluster.protocols.resp.masters import MasterSelector
from cluster.protocols.resp.subscriptions import Subscriptions
from cluster.routing.broadcast import QueryBroadcaster
from cluster.routing.cursor_cache import CursorCache
from cluster.routing.node_calls import NodeToNodeRpc
from flo.wire.messages.redis import DATABASES, RESP3, TAGGED
from flo.wire.phrases import CROSS_PARTITION
from flo.wire.routing import partition_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from cluster.config.node import NodeConfig
    from cluster.gate.counts import OperationStats
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.handler import HandlerConnection
    from cluster.protocols.resp.confirmations import PopConfirmer, UnconfirmedReplies
    from cluster.protocols.resp.in_flight import PendingRequest
    from cluster.protocols.resp.steps import NodeLocalCommand
    from cluster.protocols.runner import RequestRunner
    from cluster.util.clock import Clock

SPREAD: Final = -1


class Keyspace:
    """A numbered database with its partition, or another namespace, whose keys are `SPREAD`."""

    __slots__ = ("flags", "is_tagged", "namespace", "partition", "partition_count")

    def __init__(self, namespace: bytes, partition_count: int) -> None:
        self.namespace = namespace
        self.partition_count = partition_count
        self.partition = homes(partition_count).get(namespace, SPREAD)
        self.is_tagged = self.partition != SPREAD
        self.flags = TAGGED if self.is_tagged else 0

    @property
    def partitions(self) -> list[int]:
        return [self.partition] if self.is_tagged else list(range(self.partition_count))

    def home_of(self, key: bytes) -> int:
        if self.is_tagged:
            return self.partition
        return partition_of(self.namespace, key, self.partition_count)

    def common_home(self, keys: Words) -> int:
        """Raises `CommandError` unless all keys live in one partition."""
        home = self.home_of(keys[0] if keys else b"")
        for key in () if self.is_tagged else keys[1:]:
            if self.home_of(key) != home:
                one, other = shown(keys[0]), shown(key)
                raise CommandError(
                    f"CROSSSLOT '{one}' and '{other}' live in {CROSS_PARTITION}: use the same "
                    f"hash tag, for example {{x}}{one} and {{x}}{other}"
                )
        return home


class RespServerState:
    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        rng: Random,
        broadcast: QueryBroadcaster | None = None,
    ) -> None:
        """Without `broadcast`, messages stay on this node."""
        self.config = config
        self.words_max = config.limits.redis_words_max(config.member_count)
        self.voter_count: Callable[[], int] = lambda: config.replication
        """The fewest voters that a partition has now; a node sets it."""
        self.level: Callable[[], int] = lambda: FIRST
        """One that all nodes know; a node sets it."""
        self.is_isolated: Callable[[], bool] = lambda: False
        """See `Isolation`; a node sets it."""
        self.confirmer: PopConfirmer | None = None
        """A node sets it if `redis_confirm_pops` is on."""
        self.masters = MasterSelector(config)
        self.clock = clock
        self.rng = rng
        self.cursors = CursorCache(config.node_id, rng, NodeToNodeRpc(clock))
        """A node sets those that it shares with its peers."""
        named = {number: name.encode() for number, name in config.redis_databases}
        self.databases = [
            Keyspace(named.get(number, namespace), config.partition_count)
            for number, namespace in enumerate(DATABASES)
        ]
        self.broadcast = broadcast or QueryBroadcaster(clock)
        self.subscriptions = Subscriptions(self.broadcast)
        self.event_flags = 0
        """`notify-keyspace-events`, as this node has last read it."""
        self.clients: dict[int, Client] = {}
        self.started_at = clock.monotonic()
        self.connections = 0
        self.commands = 0
        """Both since the start."""
        self.tallies: dict[str, OperationStats] = {}
        """Those of this node's `RequestStats`, by command."""


class MultiExecState:
    """From the first WATCH or MULTI to its end."""

    __slots__ = (
        "at_node",
        "count",
        "home",
        "is_open",
        "is_refused",
        "is_spoiled",
        "is_too_large",
        "keys",
        "nbytes",
        "packed",
        "rows",
        "space",
        "watched",
        "watched_bytes",
        "words",
    )

    def __init__(self, space: Keyspace) -> None:
        self.space = space
        self.watched: dict[bytes, int] = {}
        self.watched_bytes = 0
        self.is_spoiled = False
        """A WATCH has failed, so nobody knows whether its keys change."""
        self.is_open = False
        self.packed: list[bytes] = []
        """The commands for the partition. They are prepared as they come, so EXEC is short."""
        self.at_node: list[tuple[int, NodeLocalCommand, Words]] = []
        """The others, with their places among all."""
        self.rows: dict[Command, Words] = {}
        """Those of `packed`, with their names."""
        self.keys: list[bytes] = []
        """Where keys are spread: the first one, and the first that lives in another partition."""
        self.home = 0
        """The partition of the last of these."""
        self.count = 0
        self.words = 0
        self.nbytes = 0
        """Of the commands; see `bytes_in`."""
        self.is_too_large = False
        """Its commands are dropped."""
        self.is_refused = False
        """A command could not be queued."""


class Client:
    def __init__(
        self, server: RespServerState, runner: RequestRunner, link: HandlerConnection
    ) -> None:
        server.connections += 1
        self.id = server.connections
        self.server = server
        self.runner = runner
        self.link = link
        self.caller = link.caller
        self.connected_at = self.heard_at = server.clock.monotonic()
        self.library = {b"lib-name": b"", b"lib-ver": b""}
        self.is_leaving = False
        self.is_blocked = False
        self.unconfirmed: UnconfirmedReplies | None = None
        self.has_asked_sentinel = False
        self.requests: list[PendingRequest] = []
        """Those in progress, except a blocking one."""
        self.has_closed = False
        self.has_given_up = False
        """It has closed after waiting behind long work."""
        self.last_address = ""
        """Kept when it closes with requests in progress."""
        self.burst = PipelineTracker(server.clock)
        self.on_wake: Callable[[], None] | None = None
        """Set only while a command waits for `wake`, as it is a reference cycle."""
        self.names: list[dict[bytes, None]] = [{}, {}, {}]
        """What it has subscribed to, by the kind."""
        self.subscribed_bytes = 0
        """Above 0 for a subscriber."""
        self.reset()
        server.clients[self.id] = self

    def wake(self) -> None:
        """Continues with a command that waits for no partition."""
        resume, self.on_wake = self.on_wake, None
        if resume is not None:
            resume()

    def reset(self) -> None:
        self.server.subscriptions.remove_all(self)
        self.name = b""
        self.number = 0
        """Of the database; -1 for a namespace that was selected by its name."""
        self.space = self.server.databases[0]
        self.resp3 = False
        self.transaction: MultiExecState | None = None
        self.is_silent = False
        self.skips = 0
        """CLIENT REPLY: no reply is sent, or the next ones are not."""

    @property
    def flags(self) -> int:
        return self.space.flags | RESP3 if self.resp3 else self.space.flags

    @property
    def is_large(self) -> bool:
        """Whether it has the limits of level 19."""
        return self.runner.admission.large_redis.is_allowed()

    @property
    def is_queueing(self) -> bool:
        return self.transaction is not None and self.transaction.is_open
