"""The only module that imports pysyncobj, which handles terms, votes and log conflicts.

It overrides private names to avoid the "Faults of the library" that DESIGN.md lists;
`tests/unit/raft/test_core_names.py` asserts that each name still exists. Nothing outside
`cluster/raft` sees the library.
"""

import logging
from collections.abc import Callable, Mapping
from importlib.util import find_spec, module_from_spec
from math import inf
from threading import local
from types import ModuleType
from typing import TYPE_CHECKING, Protocol, cast

from pysyncobj.config import SyncObjConf
from pysyncobj.dns_resolver import DnsCachingResolver
from pysyncobj.journal import Journal, createJournal
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from cluster.raft.types import GroupConfig, InvariantBrokenError, NodeId, Role

if TYPE_CHECKING:
    from cluster.raft.journal import JournalAdapter
    from cluster.util.clock import Clock


def _private_copy(name: str) -> ModuleType:
    """Imports a private copy of a module, outside of `sys.modules`."""
    spec = find_spec(name)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


if TYPE_CHECKING:
    from pysyncobj import SyncObj, syncobj
else:
    # Globals of this module are replaced below, and the program may use pysyncobj itself.
    syncobj = _private_copy("pysyncobj.syncobj")
    SyncObj = syncobj.SyncObj

# The library logs warnings for its own users ("truncating already-applied log entries"); here the
# journal asserts the same.
syncobj.logger = logging.Logger("pysyncobj", logging.CRITICAL + 1)
# Each new object writes its settings into this resolver. Ours resolve no names.
syncobj.globalDnsResolver = lambda: DnsCachingResolver(0, 0)

_NEVER_COMPACT = 1 << 62


def _journal_or_file(journal_file: object = None) -> Journal:
    if journal_file is None or isinstance(journal_file, str):
        return createJournal(journal_file)
    return cast(Journal, journal_file)


# The library calls this function to open its journal.
syncobj.createJournal = _journal_or_file


class _PySyncObjClock(local):
    """A thread-local clock for pysyncobj, which reads the time from a module global. Nodes in other
    threads have their own clocks."""

    now: Callable[[], float]


_library_clock = _PySyncObjClock()


def use_clock(now: Callable[[], float]) -> None:
    """Sets the clock that the library uses in this thread; called before each call into it."""
    _library_clock.now = now


def _library_now() -> float:
    return _library_clock.now()


syncobj.monotonicTime = _library_now


class ConsensusCallbacks(Protocol):
    """Callbacks from the core to the group that owns it."""

    def core_sends(self, peer: NodeId, message: Mapping[str, object]) -> None:
        """Sends a vote, a vote request or an append reply of the core to `peer`."""
        ...

    def core_resets_deadline(self) -> None:
        """The core heard a leader or gave its vote: restart the election deadline."""
        ...

    def core_changed_role(self, old: Role, new: Role) -> None: ...


class PeerNodeId(int, Node):
    """A pysyncobj node that is hashed and compared as its integer id."""

    def __init__(self, node: NodeId) -> None:
        Node.__init__(self, node)


class _NullPoller:
    def poll(self, timeout: float) -> None:
        """Does nothing: the node's event loop polls, the core only computes."""


class _PySyncObjTransport(Transport):
    """Passes the core's messages to the group; it is always ready and makes no connections."""

    ready = True

    def __init__(self, events: ConsensusCallbacks) -> None:
        super().__init__(None, None, ())
        self._events = events

    def send(self, node: Node, message: Mapping[str, object]) -> bool:
        self._events.core_sends(node.id, message)
        return True

    def connected(self, node: Node) -> None:
        self._onNodeConnected(node)

    def disconnected(self, node: Node) -> None:
        self._onNodeDisconnected(node)

    def tryGetReady(self) -> None:
        """Does nothing: this transport has no socket to bind."""

    def destroy(self) -> None:
        """Does nothing: this transport has no socket to close."""


class PySyncObjAdapter(SyncObj):
    """pysyncobj without its storage, network, clock, sending and applying."""

    def __init__(
        self,
        config: GroupConfig,
        journal: "JournalAdapter",
        clock: "Clock",
        events: ConsensusCallbacks,
    ) -> None:
        self._clock = clock
        self._events = events
        self._journal = journal
        self.wire = _PySyncObjTransport(events)
        use_clock(self._clock.monotonic)
        super().__init__(
            PeerNodeId(config.node_id),
            [],
            conf=_core_conf(config, journal, events),
            transport=self.wire,
        )
        self._poller = _NullPoller()

    def set_peers(self, peers: tuple[NodeId, ...]) -> None:
        """Sets the other voters, from which pysyncobj requests votes and computes the quorum."""
        self._SyncObj__otherNodes = {PeerNodeId(node) for node in peers}

    def _checkCommandsToApply(self) -> None:
        """Disables pysyncobj's command queue: proposals are appended directly, never forwarded."""

    def _applyCommand(
        self, command: bytes, callback: object, commandType: int | None = None
    ) -> None:
        raise InvariantBrokenError("the Raft library's own command queue must not be used")

    def _SyncObj__applyLogEntries(self) -> bool:
        """Disables pysyncobj's applying: the group applies synced entries in limited batches."""
        return False

    def _SyncObj__doApplyCommand(self, command: bytes) -> object:
        raise InvariantBrokenError("the Raft library must not apply entries itself")

    def _SyncObj__changeCluster(self, request: object) -> bool:
        """Disables pysyncobj's membership changes; the group has its own configuration entries."""
        return False

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:
        raise InvariantBrokenError("the Raft library's dump files must not be used")

    def _SyncObj__tryLogCompaction(self) -> None:
        """Disables pysyncobj's log compaction; `cluster.upkeep` takes snapshots and compacts."""

    def _SyncObj__generateRaftTimeout(self) -> float:
        """Restarts the group's election timer whenever pysyncobj restarts its own, which never
        expires."""
        self._events.core_resets_deadline()
        return inf

    def _SyncObj__getCurrentLogIndex(self) -> int:
        """The last log index, without the term lookup that pysyncobj's version makes."""
        return self._journal.visible_last

    def _SyncObj__getEntries(
        self, fromIDx: int | None, count: int | None = None, maxSizeBytes: int | None = None
    ) -> list[tuple[bytes, int, int]]:
        """Returns log entries without payloads, since pysyncobj only compares their terms."""
        return self._journal.light_entries(fromIDx, count)

    def _SyncObj__sendAppendEntries(self) -> None:
        """Disables pysyncobj's sending: `Replication` sends whole entries, with a window per
        follower."""


def _core_conf(
    config: GroupConfig, journal: "JournalAdapter", events: ConsensusCallbacks
) -> SyncObjConf:
    def changed(old: int, new: int) -> None:
        events.core_changed_role(Role(old), Role(new))

    return SyncObjConf(
        autoTick=False,
        # This only enables batching in the library's own queue; without it, each group has a pipe.
        appendEntriesUseBatch=True,
        appendEntriesPeriod=config.heartbeat_s,
        connectionTimeout=max(3.5, config.election_max_s),
        dynamicMembershipChange=False,
        fullDumpFile=None,
        journalFile=cast(object, journal),
        leaderFallbackTimeout=config.leader_fallback_s,
        logCompactionMinEntries=_NEVER_COMPACT,
        logCompactionMinTime=_NEVER_COMPACT,
        onStateChanged=changed,
        raftMaxTimeout=config.election_max_s,
        raftMinTimeout=config.election_min_s,
    )
