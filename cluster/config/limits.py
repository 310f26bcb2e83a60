"""The limits of a node."""

from dataclasses import dataclass, fields, replace

from cluster.errors import ConfigError
from cluster.peers.frames import DEFAULT_FRAME_BYTES_MAX
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.redis import LARGE_VALUE_BYTES_MAX, LARGE_WORDS_MAX


class _DefaultInt(int):
    """The number of a setting that was left out."""


_VALUE_BYTES_MAX = _DefaultInt(1 << 20)
_64_MIB, _128_MIB = _DefaultInt(64 << 20), _DefaultInt(128 << 20)
_MEMORY_BYTES = _DefaultInt(2 << 30)
"""The memory budget at which the byte budgets have their defaults."""
_MEMORY_BYTES_MIN = 256 << 20
_WORD_BYTES, _OTHER_BYTES, _WORDS_MIN = 512, 500 << 20, 1 << 18
"""What applying and storing a word of a Redis command takes, and what other work needs."""
_ANSWERS_BYTES_MIN = 2 * LARGE_VALUE_BYTES_MAX


@dataclass(frozen=True, slots=True)
class Limits:
    """The resource limits of a node. A request that exceeds one is rejected without executing.

    Sizes are in bytes, and fields that end in `_s` are in seconds.

    Raises:
        ConfigError: A limit is not above 0, is out of range, or conflicts with another.
    """

    value_bytes_max: int = _VALUE_BYTES_MAX
    """Maximum size of a value. Default: 1 MiB, and 16 MiB for Redis clients. An explicit setting
    applies to all clients."""
    batch_bytes_max: int = 1 << 20
    """Maximum size of the commands in one log entry; a larger single command gets its own."""
    batch_commands_max: int = 1024
    """Maximum number of commands in one log entry."""
    partition_wait_s: float = 1.0
    """Maximum queueing time in a partition, estimated from its current throughput. Requests that
    would wait longer are rejected."""
    partition_commands_max: int = 65_536
    """Maximum number of pending commands in one partition, regardless of its throughput."""
    partition_bytes_max: int = 64 << 20
    """Maximum total size of the pending commands in one partition."""
    partition_waiting_max: int = 10_000
    """Maximum number of blocking calls, such as dequeues with `block_ms`, in one partition."""
    connection_requests_max: int = 4_096
    """Maximum number of in-flight requests per client connection. At this limit, the node stops
    reading from the connection until some finish."""
    connection_unsent_bytes_max: int = _64_MIB
    """Maximum size of the responses buffered for one client. Above it, the client's read requests
    are rejected."""
    connection_stall_s: float = 30.0
    """How long a client above `connection_unsent_bytes_max` may read nothing before it is
    disconnected."""
    connection_close_s: float = 2.0
    """Time limit for each phase of a node's shutdown: finishing dequeues in progress, letting
    clients read their last responses, and releasing messages that were not sent."""
    connections_max: int = 10_000
    """Maximum number of client connections to one node."""
    requests_bytes_max: int = _64_MIB
    """Maximum bytes of all clients' requests that are incomplete or waiting to run; beyond it,
    large ones are read one at a time."""
    answers_bytes_max: int = _128_MIB
    """Maximum size of the responses buffered for all clients. Above it, reads are rejected."""
    calls_bytes_max: int = _128_MIB
    """Maximum total size of a node's in-flight writes. Writes queued in the partitions that it
    leads have a separate budget of the same size."""
    calls_max: int = 50_000
    """Maximum number of in-flight calls on one node."""
    waiting_max: int = 25_000
    """Maximum number of blocking calls on one node. They also count towards `calls_max`."""
    peer_calls_max: int = 4_096
    """Maximum number of calls being forwarded to one peer, excluding blocking calls waiting
    there."""
    apply_bytes_per_turn: int = 256 << 10
    """How many bytes of log entries are applied before yielding to the event loop."""
    scan_page_bytes_max: int = 200_000
    """Maximum size of one page of a key scan."""
    log_bytes_max: int = 256 << 20
    """Target size at which the Raft log is compacted. The log can grow larger while its entries are
    still needed."""
    answer_bytes_max: int = 8 << 20
    """Maximum total size of the values in one response."""
    takeover_wait_s: float = 10.0
    """How long a node must be unreachable before one with a new data directory may take its id."""
    memory_bytes_max: int = _MEMORY_BYTES
    """The node's memory budget, at least 256 MiB. The default is lowered to fit a smaller cgroup or
    machine. The default byte limits for requests, responses and calls scale with it."""

    def __post_init__(self) -> None:
        for each in fields(self):
            value = getattr(self, each.name)
            if not value > 0:
                raise ConfigError(f"{each.name} must be above 0, not {value}", each.name)
            if each.type is int:
                check_whole(each.name, value)
        if type(self.memory_bytes_max) is int and self.memory_bytes_max < _MEMORY_BYTES_MIN:
            message = f"memory_bytes_max must be at least 256 MiB, not {self.memory_bytes_max}"
            raise ConfigError(message, "memory_bytes_max")
        self.check_order("batch_bytes_max", "partition_bytes_max")
        entry, frame = WalConfig().entry_bytes_max // 2, DEFAULT_FRAME_BYTES_MAX // 2
        for name, value, most, holder in (
            ("value_bytes_max", self.value_bytes_max, entry, "a log entry"),
            ("batch_bytes_max", self.batch_bytes_max, entry, "a log entry"),
            ("answer_bytes_max", self.answer_bytes_max, frame, "a frame between nodes"),
            ("scan_page_bytes_max", self.scan_page_bytes_max, frame, "a frame between nodes"),
        ):
            if value > most:
                raise ConfigError(
                    f"{name} ({value}) must not exceed {most}, half the maximum size of {holder}",
                    name,
                )

    @property
    def redis_value_bytes_max(self) -> int:
        """The maximum size in bytes of a value from a Redis client, from cluster level 19 on."""
        is_default = isinstance(self.value_bytes_max, _DefaultInt)
        return LARGE_VALUE_BYTES_MAX if is_default else self.value_bytes_max

    def within(self, system_bytes: int) -> "Limits":
        """Returns a copy whose default memory limits are scaled to the available memory.

        Args:
            system_bytes: The memory of the machine or its cgroup, in bytes.
        """
        budget = self.memory_bytes_max
        if isinstance(budget, _DefaultInt):
            budget = _DefaultInt(min(budget, system_bytes))

        def scaled(value: int, least: int) -> int:
            is_default = isinstance(value, _DefaultInt)
            return int(max(least, value * budget // _MEMORY_BYTES)) if is_default else value

        answers = scaled(self.answers_bytes_max, _ANSWERS_BYTES_MIN)
        unsent = self.connection_unsent_bytes_max
        return replace(
            self,
            memory_bytes_max=budget,
            requests_bytes_max=scaled(self.requests_bytes_max, 1),
            answers_bytes_max=answers,
            calls_bytes_max=scaled(self.calls_bytes_max, 2 * self.value_bytes_max),
            connection_unsent_bytes_max=min(unsent, answers) if unsent is _64_MIB else unsent,
        )

    def redis_words_max(self, member_count: int) -> int:
        """Returns how many arguments a Redis command or transaction may have within the memory
        budget.

        Args:
            member_count: The number of node processes on the machine, each with these limits.
        """
        words = (self.memory_bytes_max * member_count - _OTHER_BYTES) // _WORD_BYTES
        return min(max(words, _WORDS_MIN), LARGE_WORDS_MAX)

    def memory_ceiling(self, system_bytes: int) -> int:
        """Returns the memory use in bytes at which even a single large read is rejected.

        Args:
            system_bytes: The memory of the machine or its cgroup, in bytes.
        """
        if not isinstance(self.memory_bytes_max, _DefaultInt):
            system_bytes = min(system_bytes, max(self.memory_bytes_max, 1 << 30))
        return system_bytes * 3 // 4

    def share(self, member_count: int, wal: WalConfig) -> "Limits":
        """Returns a copy with the memory and log budgets divided among a machine's node processes.

        Each share is still large enough for the largest request or response, and two log segments.

        Args:
            member_count: The number of node processes on the machine.
            wal: The write-ahead log settings, for the segment size.
        """
        return replace(
            self,
            memory_bytes_max=_DefaultInt(self.memory_bytes_max // member_count),
            requests_bytes_max=max(1, self.requests_bytes_max // member_count),
            answers_bytes_max=max(self.answer_bytes_max, self.answers_bytes_max // member_count),
            calls_bytes_max=max(int(self.value_bytes_max), self.calls_bytes_max // member_count),
            log_bytes_max=max(2 * wal.segment_bytes, self.log_bytes_max // member_count),
        )

    def check_order(self, lower: str, upper: str) -> None:
        """Raises ConfigError if the limit named `lower` exceeds the limit named `upper`."""
        low, high = getattr(self, lower), getattr(self, upper)
        if low > high:
            raise ConfigError(f"{lower} ({low}) must not exceed {upper} ({high})", lower, upper)


def check_whole(setting: str, value: object) -> None:
    """Compiled code would raise a TypeError where it uses the value."""
    if type(value) not in (int, _DefaultInt):
        raise ConfigError(f"{setting} must be a whole number, not {value!r}", setting)
