"""Levels: one version number for everything that nodes share or store.

Commands and their effects, rows, log records, peer messages, snapshots and files belong to a level.
A program knows every level up to its own: it reads data of all of them, and writes what the present
level of a partition allows. A partition begins at the first level and is raised by an entry in its
log, so all replicas change at the same place (`cluster/control/upgrade.py` decides when).

Every change to the effect of a log entry needs a new row here, even a bug fix: new programs apply
old entries again, which must have the same effect as before. Handlers check `context.level`, and
the old behaviour stays in the code. The numbers continue those of the peer protocol.

While the version is a `.dev` one of the last row's release, that level is *open*: changes are added
to its row instead of a new one. `make release` closes it.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class Level(NamedTuple):
    """One level, and the first release that knows it."""

    number: int
    release: str
    changes: str


_CHANGES_OF_20 = [
    "Large Redis strings are stored in chunks",
    "queues count their bytes",
    "queues and namespaces can have limits",
    "nodes exchange log marks",
    "entries can defer timers and cleanup",
    "stored messages are reworded",
    "Redis writes carry a memory limit",
    "full disks store large changes in steps",
    "key-shared groups order by key, not by slot",
    "appends have deduplication keys",
    "each record of an append can have its own partition key",
    "a throttle can count retries",
    "the latest deletions are stored for watches",
    "an entry removes more expired keys",
    "a throttle counts the runs that begin",
    "the keys of a function take turns",
    "a waiting run can free its concurrency slot",
    "an actor key can differ from the concurrency key",
    "runs are indexed by their tags",
    "a function can have named schedules",
    "a wait can have a pattern",
    "runs may have more bytes and steps",
    "a retry repeats the failed call of a map",
    "blocking Redis pops can be kept until they are confirmed",
    "the leader refuses the channels that the key of a script's client does not permit",
    "a wait for an event times out only after the earlier events are delivered",
    "a pushed task that never reached its endpoint is no attempt",
    "a wait of Ironflow's API can give null at its timeout",
    "the code of a stopped run can keep its concurrency slot",
    "messages to runs can have idempotency keys",
    "a suspended run returns to the worker that caches it",
    "a saga that exceeds a limit is rolled back",
    "a resume repeats a step without a result",
    "no dead letter is dropped",
    "one number of a backoff can be set alone",
    "projections keep an operator's age limit of `@events`",
    "a stopped saga hears of children that have completed",
    "a fast throttle keeps its rate",
    "a commit without an open transaction has a limit on rewritten values",
    "a partition can answer a scan with only the key of a large value",
]

_CHANGES_OF_21 = [
    "a partition continues after all its voters return from older copies, and an entry then raises "
    "its versions and tokens",
    "a run can free its concurrency slot during a backoff",
    "`incr` adds to decimal text, and can give a new counter a time to live",
    "an append can require the stream's last id",
    "a node can move any number of entries to the end of its log",
    "a lease that ends through a freeze or a first crash of the engine costs no attempt",
    "a rollback has an outcome, and can be continued",
    "a run can publish output",
    "a run learns whether its outbox writes were applied",
    "a commit can have conditions beside the versions of keys",
    "a commit can acknowledge messages and records",
    "a message can start or restart its run, and never fails it",
    "a run notes unread messages, and hands unread events on to its next round",
    "an event that was emitted in time wins against a rival sleep or timeout",
]

_CHANGES_OF_22 = [
    "the lease of a run outlasts a freeze",
    "each term has a random id, which states keep, and replicas compare their histories by them",
    "a run can get its messages one at a time, in their order across names",
]

LEVELS: tuple[Level, ...] = (
    Level(3, "0.1.0", "A log without a LEVEL entry; founding.json has format 5."),
    Level(
        4,
        "0.2.0",
        "LEVEL entries, imports; founding.json has format 6 and names the level it needs.",
    ),
    Level(
        5,
        "0.3.0",
        "Delivery outcomes and retry backoff; dead letters of consumer groups can be listed.",
    ),
    Level(
        6,
        "0.4.0",
        "Counters have a type marker, key history is limited in bytes, and expirations have a "
        "version; JSON paths accept quoted names; queues can be deleted.",
    ),
    Level(
        7,
        "0.5.0",
        "Durable functions, runs and outbox messages; system keys; transactions with outbox "
        "messages.",
    ),
    Level(8, "0.6.0", "Redis commands: keys without history, sorted sets, numbered databases."),
    Level(
        9,
        "0.7.0",
        "Flow control rules of functions, concurrency lanes, waits for events; runs and system "
        "keys of the engine.",
    ),
    Level(
        10,
        "0.8.0",
        "The control partition with API keys and the audit log; TLS between nodes; unguessable "
        "session ids; transaction outcomes and run ids are scoped to their namespace.",
    ),
    Level(
        11,
        "0.9.0",
        "Creating the `@events` stream does not shorten its retention; steps can be edited and "
        "runs deleted; runs keep more history, and are announced in `@topics`; a paused run may "
        "release its concurrency slot, and a concurrency lane may be pinned to a worker.",
    ),
    Level(
        12,
        "0.10.0",
        "Redis hashes, sets, lists and streams; blocking pops; scripts and their effects;"
        " published messages between nodes.",
    ),
    Level(13, "0.11.0", "Node-level heartbeats replace the heartbeats of idle partitions."),
    Level(
        14,
        "0.12.0",
        "Raft configuration entries and replica ids; members and replica placement in the "
        "control partition; logs of deleted replicas are dropped; replicas.json and members.json.",
    ),
    Level(
        15,
        "0.13.0",
        "Runs can continue as new, and run their compensations when cancelled or timed out; "
        "functions keep failed runs longer, and limit lost leases; a worker can block a run, and "
        "an operator can unblock it.",
    ),
    Level(
        16,
        "0.14.0",
        "Runs keep their idempotency key, headers and scheduled time; a delayed request to "
        "detach a caller (LEAVE) does not affect a call made after the run continued as new.",
    ),
    Level(
        17,
        "0.15.0",
        "The log is compacted up to a state's checkpoint, without a snapshot; partitions can be"
        " frozen.",
    ),
    Level(
        18,
        "0.16.0",
        "Several node processes can be grouped as one machine.",
    ),
    Level(
        19,
        "0.17.0",
        "Redis: large transactions and values, indexed sorted sets, gaps in streams, bitmaps,"
        " HyperLogLog, GEO, SORT with patterns, keyspace notifications.",
    ),
    Level(20, "0.18.0", "; ".join(_CHANGES_OF_20) + "."),
    Level(21, "0.19.0", "; ".join(_CHANGES_OF_21) + "."),
    Level(22, "0.20.0", "; ".join(_CHANGES_OF_22) + "."),
)
"""All levels that this program knows, in order."""

FIRST = LEVELS[0].number
NEWEST = LEVELS[-1].number

IMPORTS: Final = 4
"""From this level on exported rows can be imported."""
OUTCOMES: Final = 5
"""From this level on deliveries of queues and groups have tokens, outcomes and retry backoff."""
WATCHES: Final = 6
"""From this level on the expiry of a key has a revision, so keys can be watched."""
QUOTED_PATHS: Final = 6
"""From this level on JSON paths may have quoted names, and documents a byte order mark."""
PREFIX_DELETION: Final = 6
"""From this level on one command can delete keys by their prefix."""
QUEUE_DELETION: Final = 6
"""From this level on queues can be deleted."""
BOUNDED = 6
"""From this level on, counters are marked, and the history of keys may be bounded in bytes."""

RUNS = 7
"""From this level on there are runs and posts."""

REDIS: Final = 8
"""From this level on there are Redis commands."""

ENGINE: Final = 9
"""From this level on there are rules of functions, events, and runs of the engine."""

ACCESS: Final = 10
"""A data directory of this level has a replica of the control partition."""

HISTORY: Final = 11
"""From this level on events can be kept for good, and runs announce and record their changes."""

SCRIPTS: Final = 12
"""From this level on there are all types of Redis, blocking pops, scripts and publications."""

NODE_HEARTBEATS: Final = 13
"""Programs of this level send node heartbeats, and expect them."""

MEMBERS: Final = 14
"""From this level on the replicas of a partition can change."""

DEPLOYS: Final = 15
"""From this level on runs can be blocked, continue as new, and compensate when they are stopped."""

ORIGINS: Final = 16
"""From this level on a run keeps its *origin*: idempotency key, headers and scheduled time."""

CHECKPOINTS: Final = 17
"""In a data directory of this level, a replica needs no snapshot to survive a power cut."""

FREEZES: Final = 17
"""From this level on a partition can be frozen, and then refuses writes."""

MACHINES: Final = 18
"""From this level on a node's record names its machine, and plans keep replicas apart by it."""

LARGE_REDIS: Final = 19
"""From this level on Redis commands have higher limits, sorted sets an index of ranks, and streams
gaps; there are bitmaps, HyperLogLog, GEO and keyspace notifications."""

CHUNKED_STRINGS: Final = 20
"""From this level on large Redis strings are stored in chunks."""

QUOTAS: Final = 20
"""From this level on queues count their bytes, and queues and namespaces can have limits."""

DEFERRED_WORK: Final = 20
"""From this level on an entry can defer timers and cleanup that need a damaged row."""

REWORDED_TEXTS: Final = 20
"""From this level on the messages in `primitives/stored_texts.py` have their present wording."""

WRITE_MEMORY: Final = 20
"""From this level on a Redis write may carry a limit of its memory."""

ROLLBACK_ROOM: Final = 20
"""From this level on a saga that exceeds a limit is rolled back, and its rollback has room."""

WITHDRAWN_CALLS: Final = 20
"""From this level on the rollback of a stopped saga waits for the answers of its children."""

OPERATOR_WAITS: Final = 20
"""From this level on a resume repeats a step whose result could not be stored."""

PENDING_CHANGES: Final = 20
"""From this level on a state's file may have changes that are not merged into its tables yet."""

KEY_ORDER: Final = 20
"""From this level on each key of a key_shared group has a slot of its own."""

KEYED_APPENDS: Final = 20
"""From this level on each record of an append can have a partition key and a deduplication key."""

STORED_DELETIONS: Final = 20
"""From this level on a state has the names of its latest deleted and expired keys."""

BOUNDED_COMMITS: Final = 20
"""From this level on a commit without an open transaction has a limit on rewritten values too."""

FASTER_EXPIRY: Final = 20
"""From this level on an entry removes more expired keys."""

KEPT_PLACES: Final = 20
"""From this level on the code of a stopped run can keep its place in a lane."""

MESSAGE_KEYS: Final = 20
"""From this level on a run remembers the idempotency keys of its messages."""

LARGE_RUNS: Final = 20
"""From this level on runs have higher limits, and only workers that know them get a large run."""

TAGS: Final = 20
"""From this level on new runs are indexed by their tags."""

CACHED_RUNS: Final = 20
"""From this level on a run remembers the worker's cache in which it is suspended."""

PATTERN_WAITS: Final = 20
"""From this level on a wait for an event may name a pattern."""

OVERDUE_WAITS: Final = 20
"""From this level on a wait for an event times out only after the earlier events are delivered."""

PUSH_ARRIVALS: Final = 20
"""From this level on a task that is lost before it reaches its endpoint costs no attempt."""

NULL_TIMEOUTS: Final = 20
"""From this level on every engine replays a wait of Ironflow's API whose timeout gives null."""

FLOW_CONTROL: Final = 20
"""From this level on a throttle counts takes, and the lanes of a function take turns."""

CONFIRMED_POPS: Final = 20
"""From this level on a partition can keep what a Redis pop took until that is confirmed."""

KEPT_DEAD_LETTERS: Final = 20
"""From this level on a queue or group keeps any number of dead letters."""

PARTIAL_RETRIES: Final = 20
"""From this level on a command can set one number of a backoff, and keep the other."""

CHOSEN_RETENTION: Final = 20
"""From this level on the first entity or projection keeps an operator's age limit of `@events`."""

WITHHELD_VALUES: Final = 20
"""From this level on every node can answer a scan with only the key of a large value."""

BARRED_CHANNELS: Final = 20
"""From this level on every leader takes the channels that a Redis script must not publish to."""

ROLLBACKS: Final = 21
"""From this level on a partition continues after all its voters return from older copies."""

COUNTERS: Final = 21
"""From this level on `incr` adds to decimal text, and can give a new counter a time to live."""

CONDITIONAL_APPENDS: Final = 21
"""From this level on an append can require the stream's last id."""

COPIED_ENTRIES: Final = 21
"""From this level on a node's log can have records that copy an entry."""

RELEASED_BACKOFFS: Final = 21
"""From this level on a run can free its place in a lane during a backoff."""

HANDLER_WRITES: Final = 21
"""From this level on a node that forwards a write can tell that a handler has sent it."""

EXCUSED_LEASES: Final = 21
"""From this level on a lease that a freeze or a first crash of the engine ends costs no attempt."""

COMMIT_CONDITIONS: Final = 21
"""From this level on a commit can have conditions beside the versions of keys."""

RUN_OUTPUT: Final = 21
"""From this level on a run can have a stream of output."""

ROLLBACK_OUTCOMES: Final = 21
"""From this level on a rollback has an outcome, outlasts a second cancel, and can be continued."""

WRITE_RECEIPTS: Final = 21
"""From this level on the step of an outbox write can record its delivery or rejection."""

OVERDUE_SLEEPS: Final = 21
"""From this level on a sleep or timeout beside an event wait ends only after the earlier events."""

UNREAD_INPUT: Final = 21
"""From this level on a run hands on or notes what it has not read, and a message can start it."""

FROZEN_LEASES: Final = 22
"""From this level on the lease of a run outlasts a freeze, which refuses its renewals."""

TERM_IDS: Final = 22
"""From this level on each term has a random id, and a state has those of its history."""

MESSAGE_ORDER: Final = 22
"""From this level on a run can get its messages one at a time, in their order across names."""

_NUMBER_BYTES = 2
_FOUNDS = 1 << 15
"""In the number of a LEVEL entry: the cluster is new, and gets the defaults of the level."""


def release_of(level: int) -> str:
    """The first release that knows a level; "" for a level unknown to this program."""
    return next((each.release for each in LEVELS if each.number == level), "")


def encode_level(level: int, release: str, *, founds: bool = False) -> bytes:
    """Encodes the content of a LEVEL entry. All later releases must read this layout, to name
    `release`.

    `founds` tells that the entry belongs to a new cluster. Programs that know no level from
    `BOUNDED` on cannot read it, so it is left out below.
    """
    number = level | _FOUNDS if founds and level >= BOUNDED else level
    return number.to_bytes(_NUMBER_BYTES, "little") + release.encode()


def founds(data: bytes) -> bool:
    """Whether a LEVEL entry belongs to a new cluster."""
    return int.from_bytes(data[:_NUMBER_BYTES], "little") & _FOUNDS != 0


def decode_level(data: bytes) -> tuple[int, str]:
    """The level of a LEVEL entry, and the first release that knows it."""
    number = int.from_bytes(data[:_NUMBER_BYTES], "little") & ~_FOUNDS
    return number, data[_NUMBER_BYTES:].decode(errors="replace")


def too_new(what: str, level: int, release: str) -> str:
    """The message when this program is too old for some data; it names the release to use."""
    return (
        f"{what} is at level {level}, but this release supports levels up to {NEWEST}: use Flo "
        f"{release} or newer"
    )
