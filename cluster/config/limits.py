"""The limits of a node."""

from dataclasses import dataclass, fields, replace

from cluster.errors import ConfigError
from cluster.peers.frames import DEFAULT_FRAME_BYTES_MAX
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.redis import LARGE_VALUE_BYTES_MAX


class _Default(int):
    """The number of a setting that was left out."""


_VALUE_BYTES_MAX = _Default(1 << 20)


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
    connection_unsent_bytes_max: int = 64 << 20
    """Maximum bytes of answers that a client has not read. Beyond it, its reads are refused, and if
    it reads nothing for `connection_stall_s`, it is disconnected."""
    connection_stall_s: float = 30.0
    connection_close_s: float = 2.0
    """How long a stopping node waits for its clients to read their last answers. It waits as long
    for takes in progress before that, and for the release of unsent deliveries afterwards."""
    connections_max: int = 10_000
    requests_bytes_max: int = 64 << 20
    """Maximum bytes of all clients' requests that are incomplete or waiting to run; beyond it,
    large ones are read one at a time."""
    answers_bytes_max: int = 128 << 20
    """Maximum bytes of all clients' unread answers; beyond it, reads are refused."""
    calls_bytes_max: int = 128 << 20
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

    def __post_init__(self) -> None:
        for each in fields(self):
            value = getattr(self, each.name)
            if not value > 0:
                raise ConfigError(f"{each.name} must be above 0, not {value}", each.name)
            if each.type is int:
                check_whole(each.name, value)
        self.check_order("batch_bytes_max", "partition_bytes_max")
        entry, frame = WalConfig().entry_bytes_max // 2, DEFAULT_FRAME_BYTES_MAX // 2
        for name, value, most, holder in (
            ("value_bytes_max", self.value_bytes_max, entry, "an entry of the log"),
            ("batch_bytes_max", self.batch_bytes_max, entry, "an entry of the log"),
            ("answer_bytes_max", self.answer_bytes_max, frame, "a frame between nodes"),
            ("scan_page_bytes_max", self.scan_page_bytes_max, frame, "a frame between nodes"),
        ):
            if value > most:
                raise ConfigError(
                    f"{name} ({value}) must not exceed {most}, half of what {holder} holds", name
                )

    @property
    def redis_value_bytes_max(self) -> int:
        """The largest value of a Redis client, from level 19 on."""
        is_default = isinstance(self.value_bytes_max, _Default)
        return LARGE_VALUE_BYTES_MAX if is_default else self.value_bytes_max

    def share(self, member_count: int, wal: WalConfig) -> "Limits":
        """Those of one member of a machine: a share of each budget, which still holds the largest
        request or answer, and two segments of the log."""
        return replace(
            self,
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
