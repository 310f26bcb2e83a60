"""Parses network addresses and the bootstrap member list."""

from ipaddress import IPv6Address, ip_address
from typing import NamedTuple

NODE_ID_MAX = 65_535
EVERY_INTERFACE = ("", "0.0.0.0", "::", "*")
"""Hosts to listen on, which nobody can connect to."""
_HOST_LENGTH_MAX = 253
_LABEL_LENGTH_MAX = 63
_ZONE_LENGTH_MAX = 64
MACHINE_LENGTH_MAX = 300
_LISTED_MAX = 9


def is_every_interface(host: str) -> bool:
    """Whether a node that listens there listens everywhere: no other host can use this address."""
    try:
        return host in EVERY_INTERFACE or ip_address(host).is_unspecified
    except ValueError:
        return False


def is_loopback(host: str) -> bool:
    """Whether a socket's peer address is on this machine's loopback interface."""
    try:
        address = ip_address(host)
    except ValueError:
        return False
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped.is_loopback
    return address.is_loopback


def is_this_machine(host: str) -> bool:
    """Whether a host of the settings means the loopback interface."""
    return host.lower() == "localhost" or is_loopback(host)


class AddressError(ValueError):
    """An invalid address or member list; the message says what is wrong."""


class Address(NamedTuple):
    """Where a node listens. IPv6 hosts are stored without brackets and printed with them."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Member(NamedTuple):
    """A bootstrap node: its id, its peer address, and its zone ("" when unnamed)."""

    node_id: int
    address: Address
    zone: str


def parse_address(text: str) -> Address:
    """Read `host:port` or `[ipv6]:port`. Port 0 means "any free port" and suits listening only.

    Raises AddressError.
    """
    host, separator, port_text = text.rpartition(":")
    if not separator:
        raise AddressError(f"address {text!r} has no port: write host:port")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise AddressError(
            f"address {text!r} is ambiguous: write an IPv6 host in brackets, as in [::1]:9500"
        )
    _check_host(host, text)
    return Address(host, _parse_port(port_text, text))


def parse_members(text: str) -> tuple[Member, ...]:
    """Read `1=host:port@zone,2=host:port,...`, in order of node id. In a list without ids,
    `host:port@zone,host:port,...`, they count from 1.

    Raises AddressError on a duplicate id or address, an id outside 1..65535, a missing port, or a
    list in which only some members have ids.
    """
    members: dict[int, Member] = {}
    holders: dict[Address, int] = {}
    parts = [part.strip() for part in text.split(",")]
    _check_form(parts)
    for position, part in enumerate(parts, 1):
        member = _parse_member(part, position)
        if member.node_id in members:
            raise AddressError(f"node id {member.node_id} appears twice in {text!r}")
        holder = holders.setdefault(member.address, member.node_id)
        if holder != member.node_id:
            raise AddressError(
                f"nodes {holder} and {member.node_id} have the same address {member.address}"
            )
        members[member.node_id] = member
    return tuple(members[node_id] for node_id in sorted(members))


def own_member(host_name: str, members: tuple[Member, ...]) -> Member:
    """The member with the host name of this machine. Raises AddressError unless there is exactly
    one."""
    found = _members_named(host_name, members)
    if len(found) == 1:
        return found[0]
    if found:
        raise AddressError(
            f"this machine's host name {host_name!r} matches several nodes ({_listed(found)}): "
            "set node_id (--id)"
        )
    raise AddressError(
        f"this machine's host name {host_name!r} is not among the cluster's nodes "
        f"({_listed(list(members))}). If it is one of them, set node_id (--id); for a new node, "
        "pass their addresses as join (--join)"
    )


def newcomer_host(host_name: str, members: tuple[Member, ...]) -> str:
    """The name by which the members reach a machine that is none of them: its host name, in the
    domain that they share. Empty if it is one, or if a host name cannot tell."""
    hosts = [each.address.host for each in members]
    is_unnamed = any(_is_ip_address(each) or is_this_machine(each) for each in hosts)
    if not host_name or is_unnamed or _members_named(host_name, members):
        return ""
    domains = {each.partition(".")[2] for each in hosts}
    domain = domains.pop() if len(domains) == 1 and "." not in host_name else ""
    return f"{host_name}.{domain}" if domain else host_name


def _listed(members: list[Member]) -> str:
    shown = ", ".join(f"{each.node_id}={each.address}" for each in members[:_LISTED_MAX])
    return shown if len(members) <= _LISTED_MAX else f"{shown}, ..."


def _members_named(host_name: str, members: tuple[Member, ...]) -> list[Member]:
    """Those with the whole name, or else those where one name is the other with a domain, as flo-0
    and flo-0.flo. Names in different domains are different machines."""
    own = _labels(host_name)
    named = [(each, _labels(each.address.host)) for each in members]
    whole = [each for each, labels in named if labels == own]
    return whole or [
        each
        for each, labels in named
        if labels[: len(own)] == own[: len(labels)] and not _is_ip_address(each.address.host)
    ]


def _labels(host: str) -> list[str]:
    return host.lower().removesuffix(".").split(".")


def _is_ip_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _check_form(parts: list[str]) -> None:
    if not all(parts):
        raise AddressError("the list of members has an empty entry: remove the extra comma")
    without_id = [part for part in parts if not _has_id(part)]
    if 0 < len(without_id) < len(parts):
        raise AddressError(
            f"member {without_id[0]!r} has no node id, but others have one: write all as"
            " ID=HOST:PORT, or all as HOST:PORT"
        )


def _has_id(part: str) -> bool:
    return "=" in part.partition("@")[0]


def _parse_member(part: str, position: int) -> Member:
    id_text, rest = part.split("=", 1) if _has_id(part) else [str(position), part]
    address_text, at_sign, zone = rest.partition("@")
    if at_sign:
        if not zone:
            raise AddressError(
                f"member {part!r} has an empty zone: add a zone name or remove the @"
            )
        check_zone(zone, f"member {part!r}")
    address = parse_address(address_text)
    if address.port == 0:
        raise AddressError(f"member {part!r} has port 0: other nodes need a fixed port")
    return Member(_parse_node_id(id_text, part), address, zone)


def _parse_node_id(text: str, part: str) -> int:
    if not _is_decimal(text):
        raise AddressError(f"member {part!r} has node id {text!r}: it must be a whole number")
    node_id = int(text)
    if not 1 <= node_id <= NODE_ID_MAX:
        raise AddressError(f"member {part!r} has node id {node_id}: it must be 1..{NODE_ID_MAX}")
    return node_id


def _parse_port(text: str, whole: str) -> int:
    if not _is_decimal(text):
        raise AddressError(f"address {whole!r} has port {text!r}: it must be a number 0..65535")
    port = int(text)
    if port > 65_535:
        raise AddressError(f"address {whole!r} has port {port}: it must be 0..65535")
    return port


def _is_decimal(text: str) -> bool:
    # int() alone would also accept "+1", " 1", "1_0" and digits of other scripts. Six digits are
    # more than any number here needs, and keep the error message short.
    return text.isascii() and text.isdigit() and len(text) <= 6


def _check_host(host: str, whole: str) -> None:
    if not host:
        raise AddressError(f"address {whole!r} has no host: write host:port")
    if not host.isascii() or not host.isprintable() or any(c in " ,=@[]/" for c in host):
        raise AddressError(f"address {whole!r} has invalid characters in its host name")
    labels = host.rstrip(".").split(".")
    too_long = len(host) > _HOST_LENGTH_MAX or any(len(x) > _LABEL_LENGTH_MAX for x in labels)
    if too_long or (not all(labels) and ":" not in host):
        raise AddressError(f"address {whole!r} has an invalid host name")


def check_machine(machine: str) -> None:
    """Raises AddressError."""
    is_word = machine.isascii() and machine.isprintable() and " " not in machine
    if len(machine) > MACHINE_LENGTH_MAX or not is_word:
        raise AddressError(
            f"{machine[: MACHINE_LENGTH_MAX + 1]!r} is not a valid machine name: use one word of "
            f"at most {MACHINE_LENGTH_MAX} ASCII characters"
        )


def check_zone(zone: str, holder: str = "this node") -> None:
    """Raises AddressError."""
    if len(zone) > _ZONE_LENGTH_MAX or not zone.isprintable() or any(c in " =@," for c in zone):
        raise AddressError(
            f"{holder} has zone {zone!r}: a zone is one word of at most "
            f"{_ZONE_LENGTH_MAX} characters, without =, @ and commas"
        )
