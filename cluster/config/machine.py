"""The members of one `flo node --processes`: their directories, ports and configurations."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from cluster.config.membership import MEMBER_COUNT_MAX
from cluster.config.node import NodeConfig
from cluster.errors import ConfigError
from cluster.util.addresses import Address, Member, is_every_interface, is_this_machine

MEMBERS_FOLDER: Final = "members"
SOCKETS_FOLDER: Final = "sockets"
_PORT_MAX: Final = 65_535


def member_directory(data_dir: Path, number: int) -> Path:
    return data_dir / MEMBERS_FOLDER / str(number) if number else data_dir


def member_directories(data_dir: Path) -> dict[int, Path]:
    """Those that exist in a data directory, by number; member 0 has the directory itself."""
    found = {each: member_directory(data_dir, each) for each in range(1, MEMBER_COUNT_MAX)}
    return {number: path for number, path in found.items() if path.is_dir()}


def socket_folder(member: NodeConfig) -> Path | None:
    """Where the members of its machine have their Unix sockets; None for other nodes."""
    if member.public_listen is None:
        return None
    return (member.data_dir.parents[1] if member.member else member.data_dir) / SOCKETS_FOLDER


def member_config(config: NodeConfig, number: int, count: int) -> NodeConfig:
    """That of one member, from the settings of a machine that has passed `check_machine`."""
    first = config.own.address
    advertise = None if config.advertise is None else _above(config.advertise, number + 1)
    member = replace(
        config,
        listen=_above(config.listen, number + 1),
        advertise=advertise,
        public_listen=config.listen,
        machine=str(first),
        member_count=count,
    )
    if not number:
        # `replace` passes the defaults of partitions and replication on as if they were given.
        object.__setattr__(member, "_given", config._given)
        return member
    return replace(
        member,
        member=number,
        data_dir=member_directory(config.data_dir, number),
        node_id=0,
        peer_listen=_above(config.peer_listen, number),
        members=(Member(0, _above(first, number), ""),),
        join=(first,),
        zone=config.own_zone,
        http=replace(config.http, hosts=config.host_names),
    )


def check_machine(config: NodeConfig, numbers: Sequence[int]) -> None:
    """Raises ConfigError unless the members with these numbers can run with the settings."""
    own, last = config.own.address, max(numbers)
    if is_every_interface(own.host):
        raise ConfigError(
            f"with several processes, members must connect to each other, but {own} means every "
            f"interface: set --peer-listen to this machine's address, for example HOST:{own.port}",
            "processes",
            "peer_listen",
        )
    if config.secret is None and not is_this_machine(own.host):
        raise ConfigError(
            f"with several processes, members join at {own}, which needs the cluster secret: pass "
            "--secret-file",
            "processes",
            "secret_file",
        )
    ranges = [("listen", config.listen, last + 1), ("peer_listen", config.peer_listen, last)]
    ranges += [("members", own, last), ("advertise", config.advertise or own, last + 1)]
    for setting, address, more in ranges[: 3 if config.advertise is None else 4]:
        if not 0 < address.port <= _PORT_MAX - more:
            raise ConfigError(
                f"with several processes, members use the {more} ports after {address}: choose a "
                f"port from 1 to {_PORT_MAX - more}",
                "processes",
                setting,
            )
    _check_ranges(config, numbers)


def _check_ranges(config: NodeConfig, numbers: Sequence[int]) -> None:
    users = {port: (setting, use) for port, setting, use in _other_ports(config)}
    for number in numbers:
        wanted = [(config.listen.port + 1 + number, "listen", "clients")]
        if number:
            wanted.append((config.peer_listen.port + number, "peer_listen", "other nodes"))
        for port, setting, callers in wanted:
            if port in users:
                last = max(numbers)
                raise ConfigError(
                    f"member {number} needs port {port} for {callers}, but {users[port][1]} uses "
                    f"it: leave {last + 1} ports free above the --listen port, and {last} above "
                    "the peer port",
                    "processes",
                    setting,
                    users[port][0],
                )
            users[port] = setting, f"member {number}"


def _other_ports(config: NodeConfig) -> Iterator[tuple[int, str, str]]:
    """Each with its setting and its user."""
    for each in config.members:
        if each != config.own and each.address.host == config.own.address.host:
            yield each.address.port, "members", f"node {each.node_id}"
    yield config.listen.port, "listen", "--listen"
    yield config.peer_listen.port, "peer_listen", "--peer-listen"
    yield config.ironflow_port, "ironflow_port", "--ironflow-port"
    if config.plain_listen is not None:
        yield config.plain_listen.port, "plain_listen", "--plain-listen"
    for listener in config.dialect_listen:
        yield listener.address.port, "dialect_listen", "--dialect-listen"


def _above(address: Address, distance: int) -> Address:
    return Address(address.host, address.port + distance)
