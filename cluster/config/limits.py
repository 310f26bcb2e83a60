"""The limits of a node."""

from dataclasses import dataclass, fields, replace

from cluster.errors import ConfigError
from cluster.peers.frames import DEFAULT_FRAME_BYTES_MAX
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.redis import LARGE_VALUE_BYTES_MAX, LARGE_WORDS_MAX


class _Default(int):
    """The number of a setting that was left out."""


_VALUE_BYTES_MAX = _Default(1 << 20)
_64_MIB, _128_MIB = _Default(64 << 20), _Default(128 << 20)
_MEMORY_BYTES = _Default(2 << 30)
"""The memory budget at which the byte budgets have their defaults."""
_MEMORY_BYTES_MIN = 256 << 20
_WORD_BYTES, _OTHER_BYTES, _WORDS_MIN = 512, 500 << 20, 1 << 18
"""What applying and storing a word of a Redis command takes, and what other work needs."""
_ANSWERS_BYTES_MIN = 2 * LARGE_VALUE_BYTES_MAX


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on everything that could grow. Requests beyond a limit are refused and have not
    run."""

    value_bytes_max: int = _VALUE_BYTES_MAX
    """1 MiB, and 16 MiB for Redis clients. A given number binds both."""
    batch_bytes_max: int = 1 << 20
    """Maximum size of the commands in one log entry; a larger single command gets its own."""
    batch_commands_max: int = 1024
    partition_wait_s: float = 1.0
    """Maximum waiting time in a partition, by its present throughput; requests that would wait
    longer are refused."""
    partition_commands_max: int = 65_536
    """Maximum commands that wait in one partition, proposed or not, whatever its throughput."""
    partition_bytes_max: int = 64 << 20
    partition_waiting_max: int = 10_000
    """Maximum blocked calls in one partition."""
    connection_requests_max: int = 4_096
    """Maximum unanswered requests of one client connection; at this limit, it is not read until
    some are answered."""
    connection_unsent_bytes_max: int = _64_MIB
    """Maximum bytes of answers that a client has not read. Beyond it, its reads are refused, and if
    it reads nothing for `connection_stall_s`, it is disconnected."""
    connection_stall_s: float = 30.0
    connection_close_s: float = 2.0
    """How long a stopping node waits for its clients to read their last answers. It waits as long
    for takes in progress before that, and for the release of unsent deliveries afterwards."""
    connections_max: int = 10_000
    requests_bytes_max: int = _64_MIB
    """Maximum bytes of all clients' requests that are incomplete or waiting to run; beyond it,
    large ones are read one at a time."""
    answers_bytes_max: int = _128_MIB
    """Maximum bytes of all clients' unread answers; beyond it, reads are refused."""
    calls_bytes_max: int = _128_MIB
    """Maximum bytes of a node's unanswered writes. Writes that wait in the partitions it leads have
    a separate budget of the same size."""
    calls_max: int = 50_000
    """Maximum unanswered calls of one node."""
    waiting_max: int = 25_000
    """Maximum blocked calls among them, so that there is room for others."""
    peer_calls_max: int = 4_096
    """Maximum calls being sent to one other node, without those that are blocked there."""
    apply_bytes_per_turn: int = 256 << 10
    scan_page_bytes_max: int = 200_000
    log_bytes_max: int = 256 << 20
    """Size at which the log is compacted, unless `cluster/upkeep/compaction.py` needs more."""
    answer_bytes_max: int = 8 << 20
    """Maximum bytes of values in one answer, which is sent in one frame when another node leads the
    partition."""
    takeover_wait_s: float = 10.0
    """How long a node must have been away before another data directory may take its id."""
    memory_bytes_max: int = _MEMORY_BYTES
    """The memory budget, at least 256 MiB. Unless it is given, a smaller cgroup or machine lowers
    it. The byte budgets for requests, answers and calls scale with it, unless they are given."""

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
        """The largest value of a Redis client, from level 19 on."""
        is_default = isinstance(self.value_bytes_max, _Default)
        return LARGE_VALUE_BYTES_MAX if is_default else self.value_bytes_max

    def within(self, system_bytes: int) -> "Limits":
        """Those of a machine whose cgroup or hardware has this much memory."""
        budget = self.memory_bytes_max
        if isinstance(budget, _Default):
            budget = _Default(min(budget, system_bytes))

        def scaled(value: int, least: int) -> int:
            is_default = isinstance(value, _Default)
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
        """The words of a Redis command or transaction that a machine has the memory to apply."""
        words = (self.memory_bytes_max * member_count - _OTHER_BYTES) // _WORD_BYTES
        return min(max(words, _WORDS_MIN), LARGE_WORDS_MAX)

    def memory_ceiling(self, system_bytes: int) -> int:
        """The real use at which even a read that runs alone is refused."""
        if not isinstance(self.memory_bytes_max, _Default):
            system_bytes = min(system_bytes, max(self.memory_bytes_max, 1 << 30))
        return system_bytes * 3 // 4

    def share(self, member_count: int, wal: WalConfig) -> "Limits":
        """Those of one member of a machine: a share of each budget, which still holds the largest
        request or answer, and two segments of the log."""
        return replace(
            self,
            memory_bytes_max=_Default(self.memory_bytes_max // member_count),
            requests_bytes_max=max(1, self.requests_bytes_max // member_count),
            answers_bytes_max=max(self.answer_bytes_max, self.answers_bytes_max // member_count),
            calls_bytes_max=max(int(self.value_bytes_max), self.calls_bytes_max // member_count),
            log_bytes_max=max(2 * wal.segment_bytes, self.log_bytes_max // member_count),
        )

    def check_order(self, lower: str, upper: str) -> None:
        """Raises ConfigError when the first limit is above the second."""
        low, high = getattr(self, lower), getattr(self, upper)
        if low > high:
            raise ConfigError(f"{lower} ({low}) must not exceed {upper} ({high})", lower, upper)


def check_whole(setting: str, value: object) -> None:
    """Compiled code would raise a TypeError where it uses the value."""
    if type(value) not in (int, _Default):
        raise ConfigError(f"{setting} must be a whole number, not {value!r}", setting)
