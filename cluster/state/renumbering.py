"""Where a partition's counters continue after it has lost its latest writes."""

from struct import Struct
from typing import Final

VERSIONS_APART: Final = 1_000_000_000
"""The least gap in versions and ids after a restore, a rollback or an import."""
RENUMBER_ENTRY: Final = Struct("<QQ")
"""The content of a RENUMBER entry: the leader's time in unix microseconds, and a session id."""


def first_version(revision: int, at_ms: int, now_us: int) -> int:
    """Where the versions of a partition continue, which had `revision` at the time `at_ms`.

    Versions are fencing tokens, so they must exceed those of the original cluster and of earlier
    restores, of which a backup knows nothing. No partition issues one in each microsecond, so the
    clock is ahead of them all. The second term covers a slow clock, and versions that an import has
    put ahead of it.
    """
    return max(now_us, revision + VERSIONS_APART + max(0, now_us - at_ms * 1000))


def first_session(random_bits: int) -> int:
    """Where session ids continue. They count in their lower half."""
    return (1 + random_bits % (1 << 30)) << 32
