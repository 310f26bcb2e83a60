"""Operations that take messages or records and acknowledge them, for little CPU.

As for the peers, requests are encoded before the measurement. Of a response, only the ids are cut
out, and they are copied into the prepared acknowledgement.
"""

from collections.abc import Callable
from struct import Struct
from typing import NamedTuple

from bench.load.window import WindowResult
from flo.wire.connection import encode_request
from flo.wire.crc import crc32
from flo.wire.frames import CRC_AT, CRC_END
from flo.wire.limits import QUEUE_COUNT_MAX
from flo.wire.messages.core import Body
from flo.wire.registry import OP_OF_REQUEST

_u32 = Struct("<I").unpack_from
_NO_OPTIONS = bytes(2)
_RECORD_HEAD_BYTES = 21
_CONSUMERS, _CONSUMERS_FOR_MANY, _MANY = 4, 8, 64


class RanDryError(Exception):
    """All prepared data has been taken: give more `--keys`."""


class ConsumeOperation(NamedTuple):
    """One kind of such operations."""

    take: Callable[[bytes, int], Body]
    """The request for this many items of a queue or stream."""
    ack: Callable[[bytes, int], Body]
    """An acknowledgement of so many, which ends with their ids."""
    ids: Callable[[bytes, int], list[bytes]]
    """The ids in the response at this offset, encoded as in an acknowledgement."""
    is_together: bool = False
    """If true, an operation acknowledges what the last one took, while it takes the next."""
    in_batches: bool = False
    """If true, each item is an operation, and a few consumers of one queue or stream share the
    outstanding ones; see `batch_sizes`."""


def batch_sizes(outstanding: int) -> list[int]:
    """How many items each consumer takes at a time, in Flo and in its peers alike."""
    consumers = _CONSUMERS_FOR_MANY if outstanding > _MANY else _CONSUMERS
    consumers = max(min(outstanding, consumers), -(-outstanding // QUEUE_COUNT_MAX))
    least, more = divmod(outstanding, consumers)
    return [least + (number < more) for number in range(consumers)]


def message_ids(data: bytes, at: int) -> list[bytes]:
    """Of the response to a dequeue; `flo.wire.queue.sdk` has the format."""
    ids: list[bytes] = []
    (count,) = _u32(data, at)
    at += 4
    for _ in range(count):
        ids.append(data[at : at + 8])
        at += 12 + _u32(data, at + 8)[0]
    return ids


def record_ids(data: bytes, at: int) -> list[bytes]:
    """Of records without headers; `flo.wire.stream.fields` has the format."""
    ids: list[bytes] = []
    (count,) = _u32(data, at)
    at += 4
    for _ in range(count):
        ids.append(data[at + 8 : at + 16] + data[at : at + 8])
        at += _RECORD_HEAD_BYTES + 1
        if data[at - 1]:  # the name of the stream follows
            at += 4 + _u32(data, at)[0]
        at += 8 + _u32(data, at)[0]
    return ids


def _encode(request_id: int, body: Body) -> bytes:
    return encode_request(1, request_id, OP_OF_REQUEST[type(body)], body)


class ConsumerLoop:
    """Runs one operation after the other. It takes with the request id `2 * number`, and
    acknowledges with the next one."""

    def __init__(
        self, number: int, taking: ConsumeOperation, name: bytes, size: int, sample: WindowResult
    ) -> None:
        self.number = number
        self._taking = taking
        self._name = name
        self._sample = sample
        self._take = _encode(2 * number, taking.take(name, size))
        self._blanks: dict[int, tuple[bytes, bytes, int]] = {}
        """Acknowledgements up to their ids, by their count: the bytes before and after the
        checksum, and the checksum of these."""
        self._ack = b""
        """The acknowledgement that the next operation sends with its take."""
        self._begun = 0.0
        self._missing = 0
        self._operations = 1
        self._has_failed = False

    def begin(self, now: float) -> bytes:
        """The first requests of an operation."""
        self._begun = now
        self._missing = 2 if self._ack else 1
        self._has_failed = False
        return self._take + self._ack

    def taken(self, data: bytes, at: int, now: float) -> bytes:
        """Handles the response to the take; returns the next requests."""
        ids = self._taking.ids(data, at)
        if not ids:
            raise RanDryError
        if self._taking.in_batches:
            self._operations = len(ids)
        packed = b"".join(ids) + _NO_OPTIONS
        head, tail, crc = self._blanks.get(len(ids)) or self._prepare(len(ids), len(packed))
        ack = b"".join((head, crc32(packed, crc).to_bytes(4, "little"), tail, packed))
        if not self._taking.is_together:
            return ack
        self._ack = ack
        return self.answered(now)

    def refused(self, now: float) -> bytes:
        self._has_failed = True
        return self.answered(now)

    def answered(self, now: float) -> bytes:
        """Ends the operation after its last response, and begins the next."""
        self._missing -= 1
        if self._missing:
            return b""
        if self._has_failed:
            self._sample.errors += 1
        else:
            self._sample.latencies += [now - self._begun] * self._operations
        return self.begin(now)

    def _prepare(self, count: int, end_bytes: int) -> tuple[bytes, bytes, int]:
        frame = _encode(2 * self.number + 1, self._taking.ack(self._name, count))
        head, tail = frame[:CRC_AT], frame[CRC_END:-end_bytes]
        self._blanks[count] = head, tail, crc32(tail, crc32(head))
        return self._blanks[count]
