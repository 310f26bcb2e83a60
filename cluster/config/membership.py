"""The place of a node in its cluster, as its settings tell: its id, its peer address, and the
nodes that it founds the cluster with or asks to join."""

import socket
from collections.abc import Iterable
from typing import Final, NamedTuple

from cluster.config.http import ironflow_port_of
from cluster.errors import ConfigError
from cluster.util.addresses import (
    Address,
    AddressError,
    Member,
    check_machine,
    check_zone,
    is_every_interface,
    newcomer_host,
    own_member,
    parse_address,
    parse_members,
)

PEER_PORT_DISTANCE: Final = 500
JOIN_ADDRESSES_MAX: Final = 64
MEMBER_COUNT_MAX: Final = 32


class MembershipSettings(NamedTuple):
    """See the fields of `NodeConfig`."""

    node_id: int
    peer_listen: Address
    members: tuple[Member, ...]
    join: tuple[Address, ...]

    def ironflow_port(self, given: int | None, listen: Address) -> int:
        return ironflow_port_of(given, listen, self.peer_listen, self.members)


def place_of(
    node_id: int | None,
    listen: Address,
    peer_listen: Address | str | None,
    members: tuple[Member, ...] | str,
    join: Iterable[Address | str] | str,
) -> MembershipSettings:
    """Raises ConfigError."""
    listed, asked = _members(members), _join(join)
    peer = optional_address("peer_listen", peer_listen)
    if not listed:
        own_id = (0 if asked else 1) if node_id is None else node_id
        peer = peer or _default_peer_listen(listen)
        if asked and not peer.port:
            message = f"peer_listen {peer} has port 0: other nodes need a fixed port"
            raise ConfigError(message, "peer_listen")
        return MembershipSettings(own_id, peer, (Member(own_id, peer, ""),), asked)
    if node_id is None:
        host = newcomer_host(socket.gethostname(), listed)
        if host:
            peer = peer or listen._replace(port=listed[0].address.port)
            own = (
                address_of("members", f"{host}:{peer.port}")
                if is_every_interface(peer.host)
                else peer
            )
            everybody = (*asked, *[each.address for each in listed])[:JOIN_ADDRESSES_MAX]
            return MembershipSettings(0, peer, (Member(0, own, ""),), everybody)
        node_id = _own_id(listed)
    ports = [each.address.port for each in listed if each.node_id == node_id]
    peer = peer or (listen._replace(port=ports[0]) if ports else _default_peer_listen(listen))
    return MembershipSettings(node_id, peer, listed, asked)


def address_of(setting: str, given: Address | str) -> Address:
    """Raises ConfigError."""
    if not isinstance(given, str):
        return given
    try:
        return parse_address(given)
    except AddressError as error:
        raise ConfigError(str(error), setting) from error


def optional_address(setting: str, given: Address | str | None) -> Address | None:
    return None if given is None else address_of(setting, given)


def zone_of(given: str) -> str:
    """Raises ConfigError."""
    try:
        check_zone(given)
    except AddressError as error:
        raise ConfigError(str(error), "zone") from error
    return given


def check_member(machine: str, member: int, member_count: int) -> None:
    """Raises ConfigError."""
    try:
        check_machine(machine)
    except AddressError as error:
        raise ConfigError(str(error), "machine") from error
    if not 1 <= member_count <= MEMBER_COUNT_MAX:
        message = f"member_count must be 1 to {MEMBER_COUNT_MAX}, not {member_count}"
        raise ConfigError(message, "member_count")
    if not 0 <= member < MEMBER_COUNT_MAX:
        raise ConfigError(f"member must be 0 to {MEMBER_COUNT_MAX - 1}, not {member}", "member")
    if not machine and (member or member_count > 1):
        message = (
            "several members need a machine name: set machine to the same value for all members "
            "on this machine"
        )
        raise ConfigError(message, "machine")


def _members(given: tuple[Member, ...] | str) -> tuple[Member, ...]:
    if not isinstance(given, str):
        return tuple(given)
    try:
        return parse_members(given) if given else ()
    except AddressError as error:
        raise ConfigError(str(error), "members") from error


def _join(given: Iterable[Address | str] | str) -> tuple[Address, ...]:
    entries: list[Address | str] = []
    if isinstance(given, Address):
        entries.append(given)
    elif not isinstance(given, str):
        entries.extend(given)
    elif given:
        entries.extend([part.strip() for part in given.split(",")])
    if len(entries) > JOIN_ADDRESSES_MAX:
        message = f"join has {len(entries)} addresses: at most {JOIN_ADDRESSES_MAX} are allowed"
        raise ConfigError(message, "join")
    found = [address_of("join", each) for each in entries]
    for address in found:
        if not address.port or is_every_interface(address.host):
            message = (
                f"join {address} is not a valid node address: use the node's host and peer port"
            )
            raise ConfigError(message, "join")
    return tuple(dict.fromkeys(found))


def _own_id(members: tuple[Member, ...]) -> int:
    try:
        return own_member(socket.gethostname(), members).node_id
    except AddressError as error:
        raise ConfigError(str(error), "members") from error


def _default_peer_listen(listen: Address) -> Address:
    port = listen.port + PEER_PORT_DISTANCE
    if listen.port == 0 or port > 65_535:
        raise ConfigError(
            f"listen with port {listen.port} needs a peer_listen (--peer-listen)", "listen"
        )
    return listen._replace(port=port)
