"""The settings of HTTP and WebSocket on the client port, and the port of Ironflow's API."""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.errors import ConfigError
from cluster.util.addresses import Address, Member
from flo._util.origins import checked_host, checked_origin

IRONFLOW_PORT_DISTANCE = 123


@dataclass(frozen=True, slots=True)
class HttpConfig:
    """Access rules and limits for HTTP and WebSocket. Lists may also be comma-separated text.

    Attributes:
        origins: Other sites whose pages may send requests, such as "https://shop.example".
        hosts: Further names of this node in the Host header, such as that of a load balancer.
        requests_max: Maximum concurrent requests (default 1,024), not counting long polls and event
            streams.
        address_requests_max: The same limit per client address (default 256).
    """

    origins: Sequence[str] = ()
    hosts: Sequence[str] = ()
    requests_max: int = 1_024
    address_requests_max: int = 256

    def __post_init__(self) -> None:
        for name, check in (("origins", checked_origin), ("hosts", checked_host)):
            given = getattr(self, name)
            texts = given.split(",") if isinstance(given, str) else given
            try:
                checked = tuple(check(each.strip()) for each in texts if each.strip())
            except ValueError as error:
                raise ConfigError(str(error), name) from error
            object.__setattr__(self, name, checked)
        for name in ("requests_max", "address_requests_max"):
            value = getattr(self, name)
            if type(value) is not int or value < 1:
                raise ConfigError(f"{name} must be a whole number above 0, not {value!r}", name)


def ironflow_port_of(
    given: int | None, listen: Address, peer: Address, members: tuple[Member, ...]
) -> int:
    """0 for none. Raises ConfigError."""
    if given is None:
        port = listen.port + IRONFLOW_PORT_DISTANCE
        is_taken = port == peer.port or any(port == each.address.port for each in members)
        return port if listen.port and port <= 65_535 and not is_taken else 0
    if type(given) is not int or not 0 <= given <= 65_535:
        problem = f"must be 0 to 65535, not {given!r}"
    elif given and given in (listen.port, peer.port):
        problem = f"{given} is also the port of listen or peer_listen: use different ports"
    else:
        return given
    raise ConfigError(f"ironflow_port {problem}", "ironflow_port")
