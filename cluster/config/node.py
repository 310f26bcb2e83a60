"""The configuration of a node: typed, and validated when it is created."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from cluster.config.access import TlsConfig, check_access, check_plain_listen, trusted_networks_of
from cluster.config.dialects import DialectListener, check_listeners, listeners_of
from cluster.config.http import HttpConfig
from cluster.config.limits import Limits as Limits
from cluster.config.limits import check_whole
from cluster.config.membership import PEER_PORT_DISTANCE as PEER_PORT_DISTANCE
from cluster.config.membership import address_of, check_member, optional_address, place_of, zone_of
from cluster.errors import ConfigError as ConfigError
from cluster.gate.grants import TrustedNetwork
from cluster.peers.secret import checked_key
from cluster.storage.wal_config import WalConfig
from cluster.util.addresses import NODE_ID_MAX, Address, Member, is_every_interface
from flo._util.origins import is_host_name
from flo.wire.limits import NAMESPACE_BYTES_MAX

PARTITIONS_MAX = 1024
"""Maximum number of groups in a write-ahead log. Their LMDB maps share the address space."""
NO_ADDRESS = Address("", 0)
"""As `listen` of a node whose clients are only the openers of its directory."""


class _DefaultInt(int):
    """A number that the caller has left out."""


_PARTITIONS = _DefaultInt(8)
_REPLICATION = 3
_DATABASE_MAX = 15
_MASTER_NAME = re.compile(r"[!-~]{1,128}")
_LEVEL_WAIT_S_MAX = 31_536_000
"""A year."""
_ELECTION_TIMEOUT_MS_MIN, _ELECTION_TIMEOUT_MS_MAX = 500, 30_000


@dataclass(frozen=True, slots=True, init=False)
class NodeConfig:
    """The settings of one node. The constructor also accepts text, and stores parsed values.

    Attributes:
        data_dir: Where the node keeps its data; created if missing.
        node_id: This node's id in `members`. Default: the member with this machine's host name, or
            1. With `join`, the member to replace; the default, 0, lets the cluster assign an id.
        listen: The address for clients (default "127.0.0.1:9000").
        peer_listen: Where other nodes connect; by default the host of `listen` with the port that
            `members` names for this node, or the client port + 500 when it is alone.
        members: Peer addresses of all bootstrap nodes, including this one:
            "1=a:9500,2=b:9500@zone". Without ids they count from 1. Empty: this node alone. Without
            `node_id`, a machine whose host name is not among them joins them.
        partition_count: The number of partitions, fixed at bootstrap. If omitted, it is read from
            an existing `data_dir`, as is `replication`.
        replication: Replicas per partition. Default: 3, or the number of nodes if that is lower.
        secret: The secret that all nodes share. Without it, only local peers are accepted.
        encryption_key: Encrypts the secrets of functions instead of `secret`; the same on all
            nodes. Lines of at least 32 bytes: the first encrypts, and all decrypt. Here and in
            `secret`, lines that begin with # are comments.
        access: With "required", clients need a key from the start; with "optional", once the first
            one is created.
        is_open: Declares the network private, which silences the finding that clients need no key.
        trusted_networks: Addresses whose clients of Flo's binary protocol have a permission without
            a key: network, permission and namespace, such as "10.1.0.0/16 write shop".
        tls: If set, clients must connect over TLS.
        plain_listen: With `tls`, an extra unencrypted address, only for Flo's binary protocol.
        advertise: Where clients reach this node; by default where it listens, or, when that is
            every interface, the host of its own peer address.
        ironflow_port: The port for Ironflow's SDKs, on the host of `listen`. 0 (default) disables
            it. None means the client port + 123, as in `flo node`.
        request_timeout_ms: Time limit of requests without their own deadline (default 4,500). The
            official SDKs wait 5 s by default, and an error must reach them before that.
        election_timeout_ms: The minimum election timeout, to which measured round-trip and sync
            times are added. A node may stall for nearly this long before others take over its
            partitions. The same on all nodes.
        level_wait_s: Seconds for which all nodes must run a new release before it stores data that
            the previous one cannot read (default 3,600). Until then, a downgrade is possible.
        v1_append: "raw" (default) stores a protocol v1 stream append unchanged, as flo-go expects.
            "auto" unpacks the batches that flo-python 0.1.1 sends, and any payload that looks
            exactly like one.
        v1_assignment: The task format for protocol v1 workers: "caller" (default) for flo-go, or
            "plain", without the caller, for flo-js. Neither v1 setting applies to `dialect_listen`.
        redis_databases: The namespaces that Redis clients get with SELECT instead of `redis0` to
            `redis15`, as {5: "cache"}. The same on all nodes.
        repair: Has no effect: a node with an empty `data_dir` receives new replicas automatically.
        join: Peer addresses of a running cluster, "a:9500,b:9500", which a node with an empty
            `data_dir` joins. Afterwards, id, partitions and replication are read from the
            directory.
        zone: The node's failure domain, such as a rack. Replicas are placed in different zones.
        dialect_listen: Further addresses like `listen`, each for the upstream SDKs of one dialect,
            as "flo-js 127.0.0.1:9010". With `tls`, append "plain" to serve that address
            without TLS, like `plain_listen`.
        machine: A name that the members of one `flo node --processes` share, and no other node. No
            two replicas of a partition are planned on one machine. Empty: a machine of its own.
        member: This node's number among the node processes of its machine, from 0. The processes
            after the first need `join`.
        member_count: The number of those processes. They share the budgets in `limits`.
        public_listen: A second address like `listen`, which the members of a machine share. They
            then share their other ports for clients too.
        redis_master_name: The name by which Sentinel clients ask for a node. The same on all nodes.
        redis_confirm_pops: What a Redis client of this node takes with a blocking pop returns if
            the node fails before the client's next command.

    Raises:
        ConfigError: A setting is invalid.
    """

    data_dir: Path
    node_id: int
    listen: Address
    peer_listen: Address
    members: tuple[Member, ...]
    partition_count: int
    replication: int
    secret: bytes | None = field(repr=False)
    encryption_key: bytes | None = field(repr=False)
    access: str
    is_open: bool
    trusted_networks: tuple[TrustedNetwork, ...]
    tls: TlsConfig | None
    plain_listen: Address | None
    advertise: Address | None
    ironflow_port: int
    request_timeout_ms: int
    election_timeout_ms: int
    level_wait_s: float
    v1_append: str
    v1_assignment: str
    redis_databases: tuple[tuple[int, str], ...]
    repair: bool
    limits: Limits
    wal: WalConfig
    http: HttpConfig
    join: tuple[Address, ...]
    zone: str
    dialect_listen: tuple[DialectListener, ...]
    machine: str
    member: int
    member_count: int
    public_listen: Address | None
    redis_master_name: str
    redis_confirm_pops: bool
    _given: tuple[int | None, int | None] = field(init=False, repr=False, compare=False)
    """`partition_count` and `replication`; None for one that was left out."""

    def __init__(
        self,
        data_dir: Path | str,
        *,
        node_id: int | None = None,
        listen: Address | str = "127.0.0.1:9000",
        peer_listen: Address | str | None = None,
        members: tuple[Member, ...] | str = (),
        partition_count: int = _PARTITIONS,
        replication: int | None = None,
        secret: bytes | str | None = None,
        encryption_key: bytes | str | None = None,
        access: str = "optional",
        is_open: bool = False,
        trusted_networks: Iterable[str | TrustedNetwork] | str = (),
        tls: TlsConfig | None = None,
        plain_listen: Address | str | None = None,
        advertise: Address | str | None = None,
        ironflow_port: int | None = 0,
        request_timeout_ms: int = 4_500,
        election_timeout_ms: int = _ELECTION_TIMEOUT_MS_MIN,
        level_wait_s: float = 3_600.0,
        v1_append: str = "raw",
        v1_assignment: str = "caller",
        redis_databases: Mapping[int, str] | Iterable[tuple[int, str]] = (),
        repair: bool = False,
        limits: Limits | None = None,
        wal: WalConfig | None = None,
        http: HttpConfig | None = None,
        join: Iterable[Address | str] | str = (),
        zone: str = "",
        dialect_listen: Iterable[str | DialectListener] | str = (),
        machine: str = "",
        member: int = 0,
        member_count: int = 1,
        public_listen: Address | str | None = None,
        redis_master_name: str = "mymaster",
        redis_confirm_pops: bool = False,
    ) -> None:
        listen = address_of("listen", listen)
        place = place_of(node_id, listen, peer_listen, members, join)
        values: dict[str, object] = place._asdict() | {
            "data_dir": Path(data_dir),
            "listen": listen,
            "zone": zone_of(zone),
            **_founding(partition_count, replication, len(place.members)),
            "secret": secret.encode() if isinstance(secret, str) else secret,
            "encryption_key": checked_key(encryption_key),
            "access": access,
            "is_open": is_open,
            "trusted_networks": trusted_networks_of(trusted_networks),
            "tls": tls,
            "plain_listen": optional_address("plain_listen", plain_listen),
            "public_listen": optional_address("public_listen", public_listen),
            "dialect_listen": listeners_of(dialect_listen),
            "advertise": optional_address("advertise", advertise),
            "ironflow_port": place.ironflow_port(ironflow_port, listen),
            "request_timeout_ms": request_timeout_ms,
            "election_timeout_ms": election_timeout_ms,
            "level_wait_s": level_wait_s,
            "v1_append": v1_append,
            "v1_assignment": v1_assignment,
            "redis_databases": _databases(redis_databases),
            "redis_master_name": _master_name(redis_master_name),
            "redis_confirm_pops": _confirm_pops(redis_confirm_pops),
            "repair": repair,
            "limits": limits or Limits(),
            "wal": wal or WalConfig(),
            "http": http or HttpConfig(),
        }
        on_machine = {"machine": machine, "member": member, "member_count": member_count}
        self._set_and_check(values | on_machine)

    def _set_and_check(self, values: dict[str, object]) -> None:
        for name, value in values.items():
            object.__setattr__(self, name, value)
        for name in ("node_id", "partition_count", "replication", "request_timeout_ms"):
            check_whole(name, getattr(self, name))
        for name in ("election_timeout_ms", "member", "member_count"):
            check_whole(name, getattr(self, name))
        check_member(self.machine, self.member, self.member_count)
        self._check_founding()
        self._check_times()
        check_access(self.access, is_open=self.is_open, secret=self.secret)
        ports = {"listen": self.listen.port, "peer_listen": self.peer_listen.port}
        ports["ironflow_port"] = self.ironflow_port
        check_plain_listen(self.plain_listen, self.tls, ports)
        ports["plain_listen"] = self.plain_listen.port if self.plain_listen else 0
        check_listeners(self.dialect_listen, ports, has_tls=self.tls is not None)
        if self.listen == self.peer_listen and self.listen.port:
            raise ConfigError(
                f"listen and peer_listen are both {self.listen}: use different ports",
                "listen",
                "peer_listen",
            )
        if self.advertise is not None and self.advertise.port == 0:
            raise ConfigError(
                f"advertise {self.advertise} has port 0: clients need a fixed port", "advertise"
            )
        if self.v1_append not in ("raw", "auto"):
            raise ConfigError(
                f'v1_append must be "raw" or "auto", not {self.v1_append!r}', "v1_append"
            )
        if self.v1_assignment not in ("caller", "plain"):
            message = f'v1_assignment must be "caller" or "plain", not {self.v1_assignment!r}'
            raise ConfigError(message, "v1_assignment")
        # Otherwise the largest allowed value or answer could never pass.
        self.limits.check_order("value_bytes_max", "partition_bytes_max")
        self.limits.check_order("value_bytes_max", "calls_bytes_max")
        self.limits.check_order("answer_bytes_max", "connection_unsent_bytes_max")
        self.limits.check_order("answer_bytes_max", "answers_bytes_max")

    def _check_times(self) -> None:
        if self.request_timeout_ms < 1:
            raise ConfigError(
                f"request_timeout_ms must be at least 1, not {self.request_timeout_ms}",
                "request_timeout_ms",
            )
        if not _ELECTION_TIMEOUT_MS_MIN <= self.election_timeout_ms <= _ELECTION_TIMEOUT_MS_MAX:
            raise ConfigError(
                f"election_timeout_ms must be {_ELECTION_TIMEOUT_MS_MIN} to"
                f" {_ELECTION_TIMEOUT_MS_MAX}, not {self.election_timeout_ms}",
                "election_timeout_ms",
            )
        if not 0 <= self.level_wait_s <= _LEVEL_WAIT_S_MAX:
            raise ConfigError(
                f"level_wait_s must be 0 to {_LEVEL_WAIT_S_MAX}, not {self.level_wait_s}",
                "level_wait_s",
            )

    def _check_founding(self) -> None:
        ids = [member.node_id for member in self.members]
        if not (0 if self.join else 1) <= self.node_id <= NODE_ID_MAX:
            raise ConfigError(f"node id {self.node_id} must be 1 to {NODE_ID_MAX}", "node_id")
        if self.node_id not in ids:
            raise ConfigError(
                f"node id {self.node_id} is not among the cluster's nodes {sorted(ids)}:"
                " correct node_id (--id) or members (--cluster)",
                "node_id",
                "members",
            )
        if self.member and not self.join:
            message = f"member {self.member} needs join: set it to the peer address of member 0"
            raise ConfigError(message, "member", "join")
        if not 1 <= self.partition_count <= PARTITIONS_MAX:
            raise ConfigError(
                f"partitions must be 1 to {PARTITIONS_MAX}, not {self.partition_count}",
                "partition_count",
            )
        if not 1 <= self.replication <= (NODE_ID_MAX if self.join else len(self.members)):
            raise ConfigError(
                f"replication {self.replication} needs as many nodes; the cluster has"
                f" {len(self.members)}: correct replication (--replication) or members (--cluster)",
                "replication",
                "members",
            )
        if self.limits.log_bytes_max < 2 * self.wal.segment_bytes:
            raise ConfigError(
                f"log_bytes_max ({self.limits.log_bytes_max}) must be at least twice"
                f" segment_bytes ({self.wal.segment_bytes}): the log is deleted in whole segments",
                "log_bytes_max",
                "segment_bytes",
            )

    def with_place(self, own: Member, partition_count: int, replication: int) -> "NodeConfig":
        """Returns a copy with the member entry, partition count and replication factor that are
        stored in the data directory. These values are not validated as settings."""
        copy = replace(self)
        members = tuple([own if each == self.own else each for each in self.members])
        object.__setattr__(copy, "node_id", own.node_id)
        object.__setattr__(copy, "members", members)
        object.__setattr__(copy, "partition_count", partition_count)
        object.__setattr__(copy, "replication", replication)
        return copy

    @property
    def election_timeout_s(self) -> float:
        """The Raft election timeout in seconds."""
        return self.election_timeout_ms / 1000

    @property
    def own(self) -> Member:
        """This node's entry in `members`."""
        return next(each for each in self.members if each.node_id == self.node_id)

    @property
    def own_zone(self) -> str:
        """The node's configured zone, from `zone` or else from `members`; "" if it has none."""
        return self.zone or self.own.zone

    @property
    def client_address(self) -> Address:
        """The address at which clients reach this node: the advertised one, or else a local one."""
        return self.told_address or _on_this_machine(self.listen)

    @property
    def host_names(self) -> list[str]:
        """The names allowed in an HTTP request's Host header, besides IP addresses and
        localhost."""
        addresses = (self.listen, self.client_address, *(each.address for each in self.members))
        return [*self.http.hosts, *(each.host for each in addresses if is_host_name(each.host))]

    @property
    def told_address(self) -> Address | None:
        """The address advertised to clients. None for a single node that listens on every
        interface: its clients keep using the address that they connected to."""
        if self.advertise is not None:
            return self.advertise
        if self.listen == NO_ADDRESS:
            return None
        if not is_every_interface(self.listen.host):
            return self.listen
        if len(self.members) == 1 and is_every_interface(self.members[0].address.host):
            return None
        return _on_this_machine(Address(self.own.address.host, self.listen.port))


def _on_this_machine(address: Address) -> Address:
    """The same address, with the loopback interface for every interface."""
    if not is_every_interface(address.host):
        return address
    return address._replace(host="::1" if ":" in address.host else "127.0.0.1")


def _founding(partition_count: int, replication: int | None, nodes: int) -> dict[str, object]:
    is_default = partition_count is _PARTITIONS
    return {
        "partition_count": int(_PARTITIONS) if is_default else partition_count,
        "replication": min(_REPLICATION, nodes) if replication is None else replication,
        "_given": (None if is_default else partition_count, replication),
    }


def _databases(given: object) -> tuple[tuple[int, str], ...]:
    found: dict[int, str] = {}
    pairs = given.items() if isinstance(given, Mapping) else given
    for pair in pairs if isinstance(pairs, Iterable) else [pairs]:
        if not isinstance(pair, (tuple, list)) or len(pair) != 2:
            problem = (
                f'must map database numbers to namespaces, for example {{5: "cache"}}, not '
                f"{given!r}"
            )
        elif type(pair[0]) is not int or not 0 <= pair[0] <= _DATABASE_MAX:
            problem = (
                f"has the invalid database {pair[0]!r}: use a number from 0 to {_DATABASE_MAX}"
            )
        elif pair[0] in found:
            problem = f"lists the database {pair[0]} twice: map it to one namespace"
        elif not _is_namespace(pair[1]):
            problem = (
                f"has the invalid namespace {pair[1]!r}: use 1 to {NAMESPACE_BYTES_MAX} bytes of "
                "printable text"
            )
        else:
            found[pair[0]] = pair[1]
            continue
        raise ConfigError(f"redis_databases {problem}", "redis_databases")
    return tuple(sorted(found.items()))


def _confirm_pops(given: object) -> bool:
    if not isinstance(given, bool):
        raise ConfigError(
            f"redis_confirm_pops must be True or False, not {given!r}", "redis_confirm_pops"
        )
    return given


def _master_name(given: object) -> str:
    if not isinstance(given, str) or not _MASTER_NAME.fullmatch(given):
        raise ConfigError(
            f"redis_master_name must be one word of 1 to 128 ASCII characters, not {given!r}",
            "redis_master_name",
        )
    return given


def _is_namespace(name: object) -> bool:
    if not isinstance(name, str) or not name.isprintable():
        return False
    return 0 < len(name.encode()) <= NAMESPACE_BYTES_MAX
