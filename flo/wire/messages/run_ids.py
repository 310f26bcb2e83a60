"""Ids of runs: 16 bytes of slot (16 bits), unix milliseconds (48) and chance (64).

As text an id is `r` and 26 characters of base32. The slot leads to the run's partition.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

ID_BYTES: Final = 16
_NEAR_ENGINE: Final = 0x77
_DIGITS: Final = "0123456789abcdefghijklmnopqrstuv"
_PAIRS: Final = [first + second for first in _DIGITS for second in _DIGITS]


def new_id(slot: int, now_ms: int, chance: int) -> bytes:
    """An id that no other run has; `chance` are 64 random bits."""
    return (slot << 112 | now_ms << 64 | chance).to_bytes(ID_BYTES, "big")


def near_engine_id(slot: int, now_ms: int, chance: int) -> bytes:
    """The id of a child for which a run of the engine waits in the same partition."""
    return new_id(slot, now_ms, _NEAR_ENGINE << 56 | chance >> 8)


def is_near_engine(run: bytes) -> bool:
    """A hint that the end of this run gives the engine work; by chance also true of others."""
    return run[8] == _NEAR_ENGINE


def derived_id(slot: int | None, namespace: bytes, function: bytes, key: bytes) -> bytes:
    """The id for an idempotency key. Without a slot, the key determines that too."""
    digest = blake2b(b"\x00".join((namespace, function, key)), digest_size=ID_BYTES).digest()
    return digest if slot is None else slot.to_bytes(2, "big") + digest[2:]


def slot_of_id(run: bytes) -> int:
    return run[0] << 8 | run[1]


def time_of_id(run: bytes) -> int:
    """When a new id was made, in unix milliseconds; any number for a derived one."""
    return int.from_bytes(run[2:8], "big")


def format_id(run: bytes) -> str:
    number = int.from_bytes(run, "big")
    return "r" + "".join([_PAIRS[number >> shift & 1023] for shift in range(120, -1, -10)])


def parse_id(text: str) -> bytes | None:
    """The bytes of an id; None if the text is none."""
    if len(text) != 27 or text[0] != "r" or text[1] > "7" or text.strip(_DIGITS):
        return None
    return int(text[1:], 32).to_bytes(ID_BYTES, "big")
