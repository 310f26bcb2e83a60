"""Names lost rows by what users know: keys, messages, records and runs."""

from functools import cached_property
from typing import NamedTuple

from cluster.primitives.kv import keyspace
from cluster.primitives.objects import scan_objects
from cluster.primitives.queue.rows import decode_queue
from cluster.primitives.runs.record import Run, read_run
from cluster.primitives.stream.rows import decode_stream
from cluster.restore.salvage.pages import LostRange
from cluster.state.store import ReadTransaction, Table
from cluster.storage.lmdb_trees import END
from flo.wire.messages.run_ids import format_id

_ID = 8
_OBJECTS = {
    b"q": "the settings of queue",
    b"s": "the settings of stream",
    b"k": "the retained settings of a consumer group of stream",
    b"f": "the settings of function",
    b"y": "system key",
}
_OWNED = {
    Table.QUEUE_BODY: "messages",
    Table.QUEUE_READY: "the delivery state of messages",
    Table.QUEUE_STATE: "the delivery state of messages",
    Table.QUEUE_DEAD: "the delivery state of dead letters",
    Table.QUEUE_DEDUP: "deduplication keys",
    Table.STREAM_RECORDS: "records",
    Table.GROUP_PENDING: "a group's pending delivery of records",
    Table.GROUP_DUE: "a group's pending delivery of records",
    Table.GROUP_MEMBERS: "consumers of a group",
    Table.ELEMENTS: "elements",
    Table.RUN_ROWS: "parts",
}
"""Tables whose keys begin with the id of an object."""
_OTHERS = {
    Table.META: "counters or settings of the partition: check the settings of your namespaces",
    Table.HISTORY: "earlier versions of keys",
    Table.POSTS: "outbox writes or messages between runs that were not delivered yet",
    Table.LANES: "the throttle or debounce state of functions",
}


class LostObject(NamedTuple):
    partition: int
    what: str


def named(noun: str, full: bytes) -> str:
    """`full` is a namespace, NUL and a name."""
    namespace, _, name = full.partition(b"\x00")
    where = "" if namespace == b"default" else f" in namespace {_text(namespace)}"
    return f"{noun} {_text(name)}{where}"


def run_name(run: Run) -> str:
    return named(f"run {format_id(run.id)} of function", run.namespace + b"\x00" + run.function)


def _text(name: bytes) -> str:
    return repr(name.decode(errors="backslashreplace"))


class LostRowDescriber:
    """`txn` has the readable rows."""

    def __init__(self, txn: ReadTransaction) -> None:
        self._txn = txn

    def of(self, hole: LostRange) -> list[str]:
        """A hole of LONG must have full keys."""
        table, first, last = hole
        if table in _OWNED:
            return [self._owned_row(table, first)] if last is None else self._owned(hole, last)
        if table not in (Table.KV, Table.LONG, Table.RUNS):
            return [_OTHERS.get(table, f"internal rows ({table.name.lower()}), but no user data")]
        name = self._run if table == Table.RUNS else self._key
        if last is None:
            return [name(first)]
        what = {Table.KV: "keys", Table.LONG: "long keys", Table.RUNS: "runs"}[table]
        start = name(first) if first else "the first"
        return [f"{what} from {start} up to {'the last' if last == END else name(last)}"]

    def _run(self, key: bytes) -> str:
        return f"run {format_id(key[:16].ljust(16))}"

    def _key(self, full: bytes) -> str:
        kind, rest = full[1:2], full[2:]
        if not full.startswith(b"\x00"):
            is_inner = len(full) % keyspace.PIECE_BYTES == 0
            return named("keys that begin with" if is_inner else "key", full)
        if kind == b"g":
            return f"group {_text(rest[_ID + 1 :])} of {self._owner(rest)}"
        if kind == b"o":
            return f"the output of {self._owner(rest[-_ID:])}"
        rest = rest.replace(b"\x00a", b"\x00", 1) if kind == b"f" else rest
        return named(_OBJECTS.get(kind, "the settings of"), rest)

    def _owned_row(self, table: Table, key: bytes) -> str:
        place = _place(table, key)
        what = f"{_OWNED[table][:-1]} {place}" if place else f"one row with {_OWNED[table]}"
        return f"{what} of {self._owner(key)}"

    def _owned(self, hole: LostRange, last: bytes) -> list[str]:
        table, first, _ = hole
        family = {"GROUP": "stream", "ELEMENTS": "key"}.get(
            start := table.name.split("_")[0], start
        )
        found = []
        for its_id, owner in self._owners.items():
            if first[:_ID] <= its_id <= last[:_ID] and owner.startswith(family.lower()):
                ends = [
                    f" {word} {_place(table, key)}"
                    for word, key in (("from", first), ("up to", last))
                    if key.startswith(its_id) and _place(table, key)
                ]
                found.append(f"{_OWNED[table]}{''.join(ends)} of {owner}")
        return found or [f"{_OWNED[table]} of {self._owner(b'')}"]

    def _owner(self, key: bytes) -> str:
        return self._owners.get(key[:_ID], "a deleted or lost object")

    @cached_property
    def _owners(self) -> dict[bytes, str]:
        txn, owners = self._txn, {}
        for full, queue in scan_objects(txn, b"\x00q", b"", decode_queue):
            for number in (queue.queue_id, queue.live_id):
                owners[number.to_bytes(_ID)] = named("queue", full[2:])
        for full, stream in scan_objects(txn, b"\x00s", b"", decode_stream):
            owners[stream.stream_id.to_bytes(_ID)] = named("stream", full[2:])
        for full, record in keyspace.scan(txn, b"", b""):
            if record.head:
                owners.setdefault(record.head[:_ID], named("key", full))
        for key, _ in txn.scan(Table.RUNS, b""):
            if run := read_run(txn, key):
                owners[run.number] = run_name(run)
        for full, stream in scan_objects(txn, b"\x00o", b"", decode_stream):
            owner = owners.get(full[-_ID:], "a lost run")
            owners[stream.stream_id.to_bytes(_ID)] = f"streamed output of {owner}"
        return owners


def _place(table: Table, key: bytes) -> str:
    if table in (Table.STREAM_RECORDS, Table.GROUP_PENDING, Table.GROUP_DUE):
        return f"{int.from_bytes(key[-16:-8])}-{int.from_bytes(key[-8:])}"
    is_message = table in (Table.QUEUE_BODY, Table.QUEUE_READY, Table.QUEUE_STATE)
    return str(int.from_bytes(key[-8:])) if is_message else ""
