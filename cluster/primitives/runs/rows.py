"""The rows of a run beside its record. Their keys in RUN_ROWS are its number and a *place*, which
begins with one of the bytes below; their values are msgpack arrays."""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from cluster.primitives.runs.record import LARGE, Run
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table
from cluster.state.timers import NEVER_MS
from flo.wire.run_terms import DATA_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state.store import ReadTransaction, WriteTransaction

BIRTH: Final = b"\x01"
"""input, labels, version, parent, the parent's function [key, headers, scheduled time]"""
BIRTH_INPUT_AT: Final = 0
BIRTH_LABELS_AT: Final = 1
BIRTH_VERSION_AT: Final = 2
BIRTH_PARENT_AT: Final = 3
BIRTH_PARENT_FUNCTION_AT: Final = 4
MEMO: Final = b"\x02"
MEMO_DATA_AT: Final = 0
STEP: Final = b"\x03"
"""+ step: the fields of `flo.wire.messages.run.Step`"""
STEP_ID_AT: Final = 0
STEP_NAME_AT: Final = 1
STEP_KIND_AT: Final = 2
STEP_STATUS_AT: Final = 3
STEP_OUTPUT_AT: Final = 4
STEP_CHILD_AT: Final = 5
STEP_DETAIL_AT: Final = 6
STEP_ORDER_AT: Final = 7
STEP_BEGAN_MS_AT: Final = 8
STEP_ENDED_MS_AT: Final = 9
WAIT: Final = b"\x04"
"""+ time + step: whether it is pooled; of a wait for an event also its key in LISTENS"""
WAIT_POOLED_AT: Final = 0
WAIT_LISTENER_AT: Final = 1
MESSAGE: Final = b"\x05"
"""+ digest of the name (to byte 17) + position (to 25) [+ time, from level 22 on]: name, data"""
MESSAGE_DATA_AT: Final = 1
NOTE: Final = b"\x06"
"""+ number: kind, detail, time"""
NOTE_KIND_AT: Final = 0
NOTE_DETAIL_AT: Final = 1
END: Final = b"\x07"
"""output, outcome, latest error"""
CALLER: Final = b"\x08"
"""+ the caller's id + its step: nothing"""
RECEIVER: Final = b"\x09"
"""+ digest of the name + step, for an open wait for a message: nothing"""
CANCELLERS: Final = b"\x0a"
"""the keys in LISTENS of the events that cancel it"""
INPUT: Final = b"\x0b"
"""an input above `DATA_BYTES_MAX`, which BIRTH leaves empty"""
UNSUCCESSFUL: Final = b"\x0c"
"""+ step that a retry may drop, if it has ended while the run was large: nothing"""
MESSAGE_KEYS: Final = b"\x0d"
"""the digests of `message_keys`"""
RESTART: Final = b"\x0e"
"""input and version of the latest SEND_OR_START; pairs of a name and the rounds it may cause"""
UNSEEN: Final = b"\x0f"
"""task, report, the steps that have got a message with that report or after it"""
DELIVERY: Final = b"\x10"
"""of an ordered run's latest message: time, step, place, digests of the awaited names"""

Row: TypeAlias = tuple[Any, ...]
NO_END: Final[Row] = (b"", b"", b"")
NO_ORIGIN: Final[Row] = (b"", (), 0)
ORIGIN_HEADERS_AT: Final = 1
ORIGIN_AT: Final = 5
"""The index of the key in the row BIRTH."""

_ROWS: Final = Table.RUN_ROWS
_WIDE: Final = 0xFFFF
_STEP_AT: Final[dict[bytes, int]] = {STEP: 1, WAIT: 9, CALLER: 17, RECEIVER: 17, UNSUCCESSFUL: 1}


def encode_step(step: int) -> bytes:
    """Two bytes, or 0xFFFF and four more. Their order is that of the numbers."""
    return step.to_bytes(2, "big") if step < _WIDE else b"\xff\xff" + step.to_bytes(4, "big")


def decode_step(data: bytes) -> int:
    return int.from_bytes(data[2:] or data, "big")


def step_place(step: int) -> bytes:
    return STEP + encode_step(step)


def note_place(number: int) -> bytes:
    return NOTE + number.to_bytes(8, "big")


def wait_place(until_ms: int, step: int) -> bytes:
    return WAIT + (until_ms or NEVER_MS).to_bytes(8, "big") + encode_step(step)


def time_of_wait(place: bytes) -> int:
    until_ms = int.from_bytes(place[1:9], "big")
    return 0 if until_ms == NEVER_MS else until_ms


def caller_place(caller: bytes, step: int) -> bytes:
    return CALLER + caller + encode_step(step)


def named(kind: bytes, name: bytes) -> bytes:
    """The beginning of the places of all messages, or receivers, with a name."""
    return kind + blake2b(name, digest_size=16).digest()


def step_of(place: bytes) -> int:
    """The number of the step with which a place ends."""
    return decode_step(place[_STEP_AT[place[:1]] :])


def get(txn: ReadTransaction, run: Run, place: bytes) -> Row | None:
    key = run.number + place
    stored = txn.get(_ROWS, key)
    return None if stored is None else _decode(key, stored)


def need(txn: ReadTransaction, run: Run, place: bytes) -> Row:
    """A row that must exist. Raises `CorruptState`."""
    row = get(txn, run, place)
    if row is None:
        raise corrupt(
            _ROWS, run.number + place, "a database row that belongs to a stored run is missing"
        )
    return row


def put(txn: WriteTransaction, run: Run, place: bytes, row: Row) -> None:
    key = run.number + place
    txn.put(_ROWS, key, seal(key, pack(row)))


def put_birth(txn: WriteTransaction, run: Run, birth: Row) -> None:
    """Takes and listings read BIRTH, so a large input gets a row of its own."""
    if len(birth[BIRTH_INPUT_AT]) > DATA_BYTES_MAX:
        put(txn, run, INPUT, birth[:BIRTH_LABELS_AT])
        birth = (b"", *birth[BIRTH_LABELS_AT:])
    put(txn, run, BIRTH, birth)


def input_of(txn: ReadTransaction, run: Run, birth: Row) -> bytes:
    row = (get(txn, run, INPUT) or birth) if run.size_class == LARGE else birth
    data: bytes = row[BIRTH_INPUT_AT]
    return data


def insert(txn: WriteTransaction, run: Run, place: bytes, row: Row) -> None:
    """Like `put`, for a row that cannot exist and may go soon."""
    key = run.number + place
    txn.insert(_ROWS, key, seal(key, pack(row)))


def delete(txn: WriteTransaction, run: Run, place: bytes) -> bool:
    return txn.delete(_ROWS, run.number + place)


def scan(
    txn: ReadTransaction, run: Run, prefix: bytes, start: bytes = b""
) -> Iterator[tuple[bytes, Row]]:
    """Places that begin with `prefix`, from `start` on, with their rows."""
    head = run.number + prefix
    for key, stored in txn.scan(_ROWS, run.number + (start or prefix)):
        if not key.startswith(head):
            return
        yield key[8:], _decode(key, stored)


def first(txn: ReadTransaction, run: Run, prefix: bytes) -> bytes:
    """The first place that begins with `prefix`; empty if there is none."""
    head = run.number + prefix
    for key, _ in txn.scan(_ROWS, head):
        return key[8:] if key.startswith(head) else b""
    return b""


def first_messages(txn: ReadTransaction, run: Run) -> list[bytes]:
    """The place of the first message of each name, the earliest first."""
    places, start = [], MESSAGE
    while run.messages and (found := next(scan(txn, run, MESSAGE, start), None)):
        places.append(found[0])
        start = found[0][:17] + b"\xff"
    return sorted(places, key=lambda place: place[17:])


def _decode(key: bytes, stored: bytes) -> Row:
    row = unpack(unseal(_ROWS, key, stored))
    assert isinstance(row, tuple)
    return row
