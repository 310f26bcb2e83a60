"""Options and results of `client.namespaces`."""

from dataclasses import dataclass


@dataclass
class NamespaceConfigureOptions:
    """`history_bytes`: how many bytes of earlier versions each key of the namespace keeps; None
    leaves it as it is."""

    history_bytes: int | None = None


@dataclass
class NamespaceListOptions:
    """Which namespaces to list: at most `limit` (1 to 1000), from `cursor` on."""

    limit: int = 100
    cursor: bytes | None = None


@dataclass
class NamespaceInfo:
    """The settings of a namespace.

    `history_bytes` is how much each key keeps of its earlier versions; None: the last 64 of any
    size. `complete` is false if partitions differ, since a change has not reached all: configure
    it again. `history_bytes` is then the largest.
    """

    name: str
    history_bytes: int | None
    complete: bool = True


@dataclass
class NamespaceListResult:
    """Namespaces in byte order. `cursor` is None on the last page."""

    namespaces: list[NamespaceInfo]
    cursor: bytes | None


@dataclass
class NamespaceUsage:
    """The approximate size of a namespace in one replica of all partitions, and its limit.

    `used_bytes` is the sum of the four kinds of data, as of `counted_at_ms` or later. `max_bytes`
    is None without a limit. `complete` is false if a change of the limit has not reached all
    partitions: set it again.
    """

    name: str
    used_bytes: int
    key_bytes: int
    queue_bytes: int
    stream_bytes: int
    run_bytes: int
    max_bytes: int | None
    counted_at_ms: int
    complete: bool = True


@dataclass
class NamespaceUsageResult:
    """Namespaces, largest first. The sizes lack `uncounted` partitions, whose first count is still
    in progress."""

    namespaces: list[NamespaceUsage]
    uncounted: int
