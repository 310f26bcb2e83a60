"""Settings with which the nodes of a restored cluster can start."""

from collections import defaultdict
from collections.abc import Sequence

from cluster.config.http import IRONFLOW_PORT_DISTANCE
from cluster.config.node import PEER_PORT_DISTANCE
from cluster.peers.network import is_loopback
from cluster.util.addresses import Address, Member

_USUAL_PORT, _LEAST_PORT = 9000, 1024


def members_text(members: Sequence[Member]) -> str:
    return ",".join(
        f"{each.node_id}={each.address}{each.zone and '@'}{each.zone}" for each in members
    )


def needs_secret(members: Sequence[Member]) -> bool:
    return len(members) > 1 and not all(_is_local(each.address.host) for each in members)


def client_addresses(members: Sequence[Member]) -> dict[int, Address]:
    """By node id. A node takes the host for its peers from this address, and nodes on one machine
    need ports of their own."""
    taken: defaultdict[str, set[int]] = defaultdict(set)
    for each in members:
        taken[_machine(each.address.host)].add(each.address.port)
    found = {}
    for each in members:
        host, used = each.address.host, taken[_machine(each.address.host)]
        port = each.address.port - PEER_PORT_DISTANCE
        port = port if port >= _LEAST_PORT else _USUAL_PORT
        while used & {port, port + IRONFLOW_PORT_DISTANCE}:
            port += 1
        used |= {port, port + IRONFLOW_PORT_DISTANCE}
        everywhere = "::" if ":" in host else "0.0.0.0"
        found[each.node_id] = Address(host if _is_local(host) else everywhere, port)
    return found


def _is_local(host: str) -> bool:
    return host.lower() == "localhost" or is_loopback(host)


def _machine(host: str) -> str:
    return "" if _is_local(host) else host.lower()
