"""Options and results of `client.namespaces`."""

from dataclasses import dataclass


@dataclass
class NamespaceConfigureOptions:
    """Settings for `namespaces.configure`.

    Attributes:
        history_bytes: The bytes of earlier versions that each key retains. Required.
    """

    history_bytes: int | None = None


@dataclass
class NamespaceListOptions:
    """Options for `namespaces.list`.

    Attributes:
        limit: Maximum namespaces per page, 1 to 1,000 (default 100).
        cursor: The previous page's cursor. Default: the first page.
    """

    limit: int = 100
    cursor: bytes | None = None


@dataclass
class NamespaceInfo:
    """The settings of a namespace.

    Attributes:
        history_bytes: The bytes of earlier versions that each key retains. None means the last 64
            versions, of any size. If partitions differ, this is the largest value.
        complete: False if a change has not reached all partitions: repeat `configure`.
    """

    name: str
    history_bytes: int | None
    complete: bool = True


@dataclass
class NamespaceListResult:
    """One page from `namespaces.list`, in byte order. `cursor` is None on the last page."""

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
    """The result of `namespaces.usage`.

    Attributes:
        namespaces: The usage of each namespace, largest first.
        uncounted: The number of partitions missing from the sizes, because their first count is
            still in progress.
    """

    namespaces: list[NamespaceUsage]
    uncounted: int
