"""Measures this machine's speed for work like ours, so that CPU seconds compare between machines.

"put costs 0.9 calibration units per 1,000" holds on slow and fast machines, approximately: memory,
caches and the cost of system calls differ independently.
"""

import time
from collections.abc import Awaitable, Iterator
from struct import Struct
from zlib import crc32

from bench.load.window import WindowResult

_RECORDS = 200_000
_KEYS = 512
_BATCH = 16
_HEADER = Struct("<IBBHQQ")
_VALUE = bytes(range(128))


def calibrate(repetitions: int = 5) -> float:
    """CPU seconds of one calibration unit, now and on this machine: about 0.2.

    A fixed loop packs, joins, checks, cuts, unpacks and stores small records, as a node does with
    calls. The best of several repetitions counts, as caches and other processes delayed it least.
    The loop must never change, since units would no longer compare; a new version of Python changes
    them too.
    """
    return min(_measured() for _ in range(repetitions))


async def calibrated(measuring: Awaitable[WindowResult]) -> WindowResult:
    """A sample with the calibration unit measured just before and after it.

    Other virtual machines on the same hardware can slow this one down, which its own CPU accounting
    does not show.
    """
    before = calibrate(repetitions=1)
    sample = await measuring
    sample.unit_s = (before + calibrate(repetitions=1)) / 2
    return sample


def _measured() -> float:
    begun = time.thread_time()
    work()
    return time.thread_time() - begun


def work() -> int:
    """The loop itself; its result depends on every step."""
    table: dict[bytes, tuple[int, bytes]] = {}
    total = 0
    for first in range(0, _RECORDS, _BATCH):
        records: list[bytes] = []
        for number in range(first, first + _BATCH):
            key = b"{calibration}%d" % (number * 7919 % _KEYS)
            version = table[key][0] if key in table else 0
            records.append(
                _HEADER.pack(len(key), 1, 2, version, number, len(_VALUE)) + key + _VALUE
            )
        frame = b"".join(records)
        checksum = crc32(frame)
        for number, key, value in _cut(frame):
            version, _ = table.get(key, (0, b""))
            table[key] = version + 1, value
            total += number ^ checksum
    return total + sum(version for version, _ in table.values())


def _cut(frame: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    view = memoryview(frame)
    position = 0
    while position < len(view):
        key_bytes, _, _, _, number, value_bytes = _HEADER.unpack_from(view, position)
        start = position + _HEADER.size
        middle = start + key_bytes
        position = middle + value_bytes
        yield number, bytes(view[start:middle]), bytes(view[middle:position])
