"""The configuration of a node: typed, and validated when it is created."""

import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster.access_config import TlsConfig, check_access, check_plain_listen, trusted_networks_of
from cluster.addresses import (
    NODE_ID_MAX,
    Address,
    AddressError,
    Member,
    is_every_interface,
    own_member,
    parse_address,
    parse_members,
)
from cluster.errors import ConfigError as ConfigError
from cluster.gate.grants import TrustedNetwork
from cluster.http_config import HttpConfig, ironflow_port_of
from cluster.limits import Limits as Limits
from cluster.limits import check_whole
from cluster.peers.secret import checked_key
from cluster.storage.wal_config import WalConfig
from flo._sites import is_host_name
from flo.wire.limits import NAMESPACE_BYTES_MAX

PARTITIONS_MAX = 1024
"""Maximum number of groups in a write-ahead log. Their LMDB maps share the address space."""


PEER_PORT_DISTANCE = 500
_REPLICATION = 3
_DATABASE_MAX = 15
_LEVEL_WAIT_S_MAX = 31_536_000
"""A year."""


@dataclass(frozen=True, slots=True, init=False)
class NodeConfig:
    """One node. Fields hold parsed values; the constructor also takes what a person types.

    data_dir: where the node keeps its data; created if missing.
    node_id: one of those in `members`; by default the one with this machine's host name, or 1.
    listen: where clients connect, "host:port".
    peer_listen: where other nodes connect; by default the host of `listen` with the port that
        `members` names for this node, or the client port + 500 when it is alone.
    members: peer addresses of all founding nodes, this one included: "1=a:9500,2=b:9500@zone".
        Without ids they count from 1. Empty: this node alone.
    partition_count: fixed when the cluster is founded.
    replication: replicas of each partition; 3, or the number of nodes if less.
    secret: what all nodes of the cluster share; without it only local peers are accepted.
    encryption_key: what encrypts the secrets of functions, in place of `secret`; the same on all
        nodes. Lines of at least 32 bytes: the first encrypts, and all decrypt.
    access: with "required", clients need a key from the start; with "optional", once the first
        one is created.
    is_open: the network is private, so it is no finding that clients need no key.
    trusted_networks: addresses whose clients of Flo's binary protocol have a right without a key,
        as "10.1.0.0/16 write shop".
    tls: with it, clients connect over TLS alone.
    plain_listen: with `tls`, a second address without it, for Flo's binary protocol alone.
    advertise: where clients reach this node; by default where it listens, or, when that is
        every interface, the host of its own peer address.
    ironflow_port: where Ironflow's SDKs connect, on the host of `listen`; 0 for nowhere. None
        is the client port + 123, as `flo node` has it.
    request_timeout_ms: how long a request of a client that names no deadline is tried. The
        official SDKs wait 5 s by default: a refusal must reach them before they hang up.
    level_wait_s: after an upgrade, how long all nodes have run the new release before it stores
        what the former one cannot read. Until then the former one can be started again.
    v1_append: "raw" stores what a client of protocol v1 appends to a stream as it comes, as flo-go
        means it. "auto" stores the records of a batch, which flo-python 0.1.1 sends; a payload that
        looks exactly like a batch is then taken for one.
    v1_assignment: "caller" gives tasks to workers of protocol v1 as flo-go reads them, "plain"
        without the caller, as flo-js does.
    redis_databases: the namespaces that Redis clients get with SELECT instead of `redis0` to
        `redis15`, as {5: "cache"}. The same on all nodes.
    repair: the node's data is lost, and `data_dir` is a new, empty directory: the node learns
        from the others before it votes or acknowledges.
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
    level_wait_s: float
    v1_append: str
    v1_assignment: str
    redis_databases: tuple[tuple[int, str], ...]
    repair: bool
    limits: Limits
    wal: WalConfig
    http: HttpConfig

    def __init__(
        self,
        data_dir: Path | str,
        *,
        node_id: int | None = None,
        listen: Address | str = "127.0.0.1:9000",
        peer_listen: Address | str | None = None,
        members: tuple[Member, ...] | str = (),
        partition_count: int = 8,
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
        level_wait_s: float = 3_600.0,
        v1_append: str = "raw",
        v1_assignment: str = "caller",
        redis_databases: Mapping[int, str] | Iterable[tuple[int, str]] = (),
        repair: bool = False,
        limits: Limits | None = None,
        wal: WalConfig | None = None,
        http: HttpConfig | None = None,
    ) -> None:
        """Raises ConfigError for invalid settings."""
        listen = _address("listen", listen)
        own_id, peer, found = _place(node_id, listen, peer_listen, _members(members))
        values: dict[str, object] = {
            "data_dir": Path(data_dir),
            "node_id": own_id,
            "listen": listen,
            "peer_listen": peer,
            "members": found,
            "partition_count": partition_count,
            "replication": min(_REPLICATION, len(found)) if replication is None else replication,
            "secret": secret.encode() if isinstance(secret, str) else secret,
            "encryption_key": checked_key(encryption_key),
            "access": access,
            "is_open": is_open,
            "trusted_networks": trusted_networks_of(trusted_networks),
            "tls": tls,
            "plain_listen": _optional_address("plain_listen", plain_listen),
            "advertise": _optional_address("advertise", advertise),
            "ironflow_port": ironflow_port_of(ironflow_port, listen, peer, found),
            "request_timeout_ms": request_timeout_ms,
            "level_wait_s": level_wait_s,
            "v1_append": v1_append,
            "v1_assignment": v1_assignment,
            "redis_databases": _databases(redis_databases),
            "repair": repair,
            "limits": limits or Limits(),
            "wal": wal or WalConfig(),
            "http": http or HttpConfig(),
        }
        self._set_and_check(values)

    def _set_and_check(self, values: dict[str, object]) -> None:
        for name, value in values.items():
            object.__setattr__(self, name, value)
        for name in ("node_id", "partition_count", "replication", "request_timeout_ms"):
            check_whole(name, getattr(self, name))
        self._check_founding()
        check_access(self.access, is_open=self.is_open, secret=self.secret)
        ports = {"listen": self.listen.port, "peer_listen": self.peer_listen.port}
        ports["ironflow_port"] = self.ironflow_port
        check_plain_listen(self.plain_listen, self.tls, ports)
        if self.listen == self.peer_listen and self.listen.port:
            raise ConfigError(
                f"listen and peer_listen are both {self.listen}: they need a port each",
                "listen",
                "peer_listen",
            )
        if self.advertise is not None and self.advertise.port == 0:
            raise ConfigError(
                f"advertise {self.advertise} has port 0: clients need the real port", "advertise"
            )
        if self.request_timeout_ms < 1:
            raise ConfigError(
                f"request_timeout_ms must be at least 1, not {self.request_timeout_ms}",
                "request_timeout_ms",
            )
        if not 0 <= self.level_wait_s <= _LEVEL_WAIT_S_MAX:
            raise ConfigError(
                f"level_wait_s must be 0 to {_LEVEL_WAIT_S_MAX}, not {self.level_wait_s}",
                "level_wait_s",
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

    def _check_founding(self) -> None:
        ids = [member.node_id for member in self.members]
        if not 1 <= self.node_id <= NODE_ID_MAX:
            raise ConfigError(f"node id {self.node_id} must be 1 to {NODE_ID_MAX}", "node_id")
        if self.node_id not in ids:
            raise ConfigError(
                f"node id {self.node_id} is not among the cluster's nodes {sorted(ids)}:"
                " correct node_id (--id) or members (--cluster)",
                "node_id",
                "members",
            )
        if not 1 <= self.partition_count <= PARTITIONS_MAX:
            raise ConfigError(
                f"partitions must be 1 to {PARTITIONS_MAX}, not {self.partition_count}",
                "partition_count",
            )
        if not 1 <= self.replication <= len(self.members):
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

    @property
    def own_zone(self) -> str:
        """The zone that this start gives the node; "" for none."""
        return next((each.zone for each in self.members if each.node_id == self.node_id), "")

    @property
    def client_address(self) -> Address:
        """Where clients reach this node: the address that it tells them, or else one that is valid
        on this machine."""
        return self.told_address or _on_this_machine(self.listen)

    @property
    def host_names(self) -> list[str]:
        """What the Host header of a request may say, beside IP addresses and localhost."""
        addresses = (self.listen, self.client_address, *(each.address for each in self.members))
        return [*self.http.hosts, *(each.host for each in addresses if is_host_name(each.host))]

    @property
    def told_address(self) -> Address | None:
        """The address that clients are given. None if a node alone listens on every interface: its
        clients stay at the address that they know."""
        if self.advertise is not None:
            return self.advertise
        if not is_every_interface(self.listen.host):
            return self.listen
        if len(self.members) == 1 and is_every_interface(self.members[0].address.host):
            return None
        own = next(member for member in self.members if member.node_id == self.node_id)
        return _on_this_machine(Address(own.address.host, self.listen.port))


def _on_this_machine(address: Address) -> Address:
    """The same address, with the loopback interface for every interface."""
    if not is_every_interface(address.host):
        return address
    return address._replace(host="::1" if ":" in address.host else "127.0.0.1")


def _address(setting: str, given: Address | str) -> Address:
    if not isinstance(given, str):
        return given
    try:
        return parse_address(given)
    except AddressError as error:
        raise ConfigError(str(error), setting) from error


def _optional_address(setting: str, given: Address | str | None) -> Address | None:
    return None if given is None else _address(setting, given)


def _members(given: tuple[Member, ...] | str) -> tuple[Member, ...]:
    if not isinstance(given, str):
        return tuple(given)
    try:
        return parse_members(given) if given else ()
    except AddressError as error:
        raise ConfigError(str(error), "members") from error


def _databases(given: object) -> tuple[tuple[int, str], ...]:
    found: dict[int, str] = {}
    pairs = given.items() if isinstance(given, Mapping) else given
    for pair in pairs if isinstance(pairs, Iterable) else [pairs]:
        if not isinstance(pair, (tuple, list)) or len(pair) != 2:
            problem = f'must map numbers to namespaces, as {{5: "cache"}}, not {given!r}'
        elif type(pair[0]) is not int or not 0 <= pair[0] <= _DATABASE_MAX:
            problem = f"names the database {pair[0]!r}: give a number from 0 to {_DATABASE_MAX}"
        elif pair[0] in found:
            problem = f"names the database {pair[0]} twice: give it one namespace"
        elif not _is_namespace(pair[1]):
            problem = (
                f"names the namespace {pair[1]!r}: give 1 to {NAMESPACE_BYTES_MAX} bytes of"
                " printable text"
            )
        else:
            found[pair[0]] = pair[1]
            continue
        raise ConfigError(f"redis_databases {problem}", "redis_databases")
    return tuple(sorted(found.items()))


def _is_namespace(name: object) -> bool:
    if not isinstance(name, str) or not name.isprintable():
        return False
    return 0 < len(name.encode()) <= NAMESPACE_BYTES_MAX


def _place(
    node_id: int | None, listen: Address, peer: Address | str | None, members: tuple[Member, ...]
) -> tuple[int, Address, tuple[Member, ...]]:
    """The node's id, its address for other nodes, and all members."""
    own_id = _own_id(node_id, members)
    own = _optional_address("peer_listen", peer) or _peer_listen(listen, own_id, members)
    return own_id, own, members or (Member(own_id, own, ""),)


def _own_id(node_id: int | None, members: tuple[Member, ...]) -> int:
    if node_id is not None or not members:
        return 1 if node_id is None else node_id
    try:
        return own_member(socket.gethostname(), members).node_id
    except AddressError as error:
        raise ConfigError(str(error), "members") from error


def _peer_listen(listen: Address, node_id: int, members: tuple[Member, ...]) -> Address:
    """The port that the other nodes connect to, or one derived from the client port."""
    for member in members:
        if member.node_id == node_id:
            return listen._replace(port=member.address.port)
    port = listen.port + PEER_PORT_DISTANCE
    if listen.port == 0 or port > 65_535:
        raise ConfigError(
            f"listen with port {listen.port} needs a peer_listen (--peer-listen)", "listen"
        )
    return listen._replace(port=port)
