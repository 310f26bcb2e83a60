"""How a worker tells the cluster that it keeps a suspended run in its cache.

A cache has a random *name*, since the processes of one worker share their id. The takes of its
process have the label `CACHE_MARK` + name. A report that waits or releases has the outcome
`CACHED`, and as its output the name, then the numbers of the steps whose end the worker has not
seen, in four bytes each. A cluster below level 20 ignores all of this.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from flo.wire.run_terms import WAITS_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable

CACHED: Final = b"cached"
CACHE_MARK: Final = b"@flo.cache="
CACHE_NAME_BYTES: Final = 16
SUSPENSION_BYTES_MAX: Final = CACHE_NAME_BYTES + 8 * WAITS_MAX
"""The cluster ignores a longer output."""


def encode_suspension(name: bytes, numbers: Iterable[int]) -> bytes:
    return name + b"".join([number.to_bytes(4, "big") for number in numbers])


def numbers_of(suspension: bytes) -> list[int]:
    places = range(CACHE_NAME_BYTES, len(suspension) - 3, 4)
    return [int.from_bytes(suspension[at : at + 4], "big") for at in places]
