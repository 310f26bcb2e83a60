"""Keeps pages of other sites away. A browser carries them to any address that it can reach."""

from collections.abc import Iterable
from ipaddress import ip_address

from flo._util.origins import checked_host, checked_origin

_SHOWN_MAX = 100
_HOSTS_KEPT = 64


class OriginGuard:
    """Checks the Host and Origin headers of requests.

    origins: sites whose pages may send requests, as "https://shop.example".
    hosts: the names of this server, beside IP addresses and localhost.
    """

    def __init__(self, origins: Iterable[str] = (), hosts: Iterable[str] = ()) -> None:
        """Raises ValueError for an origin or a host in another form."""
        self._origins = frozenset(checked_origin(each).encode() for each in origins)
        self._names = frozenset({"localhost", *map(checked_host, hosts)})
        self._accepted: set[bytes] = set()

    def objection(
        self, host: bytes | None, origin: bytes | None, *, any_host: bool = False
    ) -> str | None:
        """Why a request with these headers is forbidden; None if it may run. `any_host` is for
        servers that need a key, which a foreign page does not have."""
        if not any_host and host is not None and host not in self._accepted:
            if not self._is_own(host):
                # Else a foreign name could be made to point here, and be its own origin.
                return (
                    f"the host name {_shown(host)} is not allowed: use the server's IP address or "
                    "localhost, or add the name to [http] hosts"
                )
            if len(self._accepted) < _HOSTS_KEPT:
                self._accepted.add(host)
        if origin is None or self.is_listed(origin):
            return None
        scheme, _, authority = origin.lower().partition(b"://")
        if host is not None and scheme in (b"http", b"https") and authority == host.lower():
            return None
        return f"pages of {_shown(origin)} may not use this server: add it to [http] origins"

    def is_listed(self, origin: bytes) -> bool:
        """Whether answers name this origin in Access-Control-Allow-Origin."""
        return origin.lower() in self._origins

    def _is_own(self, host: bytes) -> bool:
        text = host.decode("latin-1").lower()
        name, colon, port = text.rpartition(":")
        if not colon or not (port.isascii() and port.isdigit()):
            name = text
        if name.removesuffix(".") in self._names:
            return True
        try:
            ip_address(name[1:-1] if name.startswith("[") and name.endswith("]") else name)
        except ValueError:
            return False
        return True


def _shown(header: bytes) -> str:
    return ascii(header[:_SHOWN_MAX].decode("latin-1"))
