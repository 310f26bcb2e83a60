"""Sizes the memory maps of states to the address space that the process has left.

It is computed, not probed: a probe would make the allocations of other threads fail meanwhile.
"""

import mmap
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

_GROWTH_BYTES_MIN: Final = 1 << 20
_GROWTH_BYTES_MAX: Final = 1 << 40
_NODE_BYTES_MAX: Final = 1 << 45
_HEAP_BYTES: Final = 2 << 30
_HEAP_BYTES_MIN: Final = 512 << 20
_USUAL_BITS: Final = 47

MORE_ADDRESS_SPACE: Final = (
    "raise the limit on address space (`ulimit -v`, or LimitAS of systemd), or use a kernel with"
    " 48 address bits"
)


def growth_bytes(state_count: int, stored_bytes: int = 0) -> int:
    """By how much each of these states may grow, whose files have `stored_bytes` in all.

    They get half of what the heap leaves. The rest is for snapshots, and for other nodes in this
    process.
    """
    free = free_address_bytes() - stored_bytes
    for_all = min(max(free - _HEAP_BYTES, (free - _HEAP_BYTES_MIN) // 2) // 2, _NODE_BYTES_MAX)
    share = min(max(for_all // state_count, _GROWTH_BYTES_MIN), _GROWTH_BYTES_MAX)
    return share - share % _GROWTH_BYTES_MIN


def map_bytes_for(file_bytes: int, growth: int | None) -> int:
    """The map of one state. It gets less than `growth` if others have taken the space since."""
    most = growth_bytes(1, file_bytes)
    return file_bytes + -file_bytes % mmap.PAGESIZE + min(growth or most, most)


def free_address_bytes(process: Path = Path("/proc/self")) -> int:
    """What the kernel and `RLIMIT_AS` allow, less what is mapped."""
    import resource  # Windows lacks it, and `flo doctor` imports this module there too.

    total = 1 << _address_bits(process)
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    if limit != resource.RLIM_INFINITY:
        total = min(total, limit)
    with suppress(OSError):
        total -= int((process / "statm").read_text().split()[0]) * mmap.PAGESIZE
    return total


@cache
def _address_bits(process: Path) -> int:
    """Linux puts the stack at the top of the address space."""
    with suppress(OSError):
        for line in (process / "maps").read_bytes().splitlines():
            if line.endswith(b" [stack]"):
                return int(line.partition(b"-")[0], 16).bit_length()
    return _USUAL_BITS
